//! Keeps `rules.md` in step with the tests that it names.

use std::{collections::BTreeSet, fs, path::PathBuf};

#[test]
fn every_rule_names_tests_that_exist() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let mut pending = vec![root.join("tests"), root.join("../../acemq")];
    let mut source = String::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            source += &fs::read_to_string(path).unwrap();
        }
    }
    let functions: BTreeSet<_> =
        source.split("fn ").filter_map(|it| it.split('(').next()).collect();

    let mut rules = BTreeSet::new();
    for row in include_str!("../../rules.md").lines().filter(|line| line.ends_with("` |")) {
        let [_, ids, _, tests, _] = row.split('|').collect::<Vec<_>>()[..] else { panic!("{row}") };
        rules.extend(ids.split(',').map(str::trim));
        for test in tests.split('`').skip(1).step_by(2) {
            assert!(
                functions.contains(test),
                "rules.md names {test} for{ids}, which does not exist"
            );
        }
    }
    assert_eq!(rules.len(), 63);
}
