//! The program, on a repository of two functions.

#![expect(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    reason = "what goes wrong here is a failure of the test"
)]

use std::{fs, process::Command};

use tempfile::TempDir;

const LIBRARY: &str = "
// Größe: offsets count bytes.
pub const ONE: u32 = 1;
pub fn double(n: u32) -> u32 { n
    * 2 }
pub fn later() -> impl Future<Output = u32> { async { 7 } }
";

struct Repository(TempDir);

impl Repository {
    /// A mutant is its name, anchor, replacement and test.
    fn with(mutants: &[[&str; 4]]) -> Self {
        let repository = Self(TempDir::new().unwrap());
        let entry = |[name, find, replace, test]: &[&str; 4]| {
            format!(
                "[{name}]\nbreaks = 'OB-1'\nfile = 'src/lib.rs'\n\
                 find = '{find}'\nreplace = '{replace}'\ntest = '{test}'\n"
            )
        };
        let test = |name: &str, n: u32| {
            format!(
                "// promise: OB-1\n#[test]\nfn {name}() {{ assert_eq!(it::double(2), {n}); }}\n"
            )
        };
        let list: String = mutants.iter().map(entry).collect();
        repository.write("tools/mutants/list/all.toml", &list);
        repository.write("Cargo.toml", "[package]\nname = 'it'\nedition = '2024'\n[workspace]\n");
        repository.write(".gitignore", "/target\n");
        repository.write("src/lib.rs", LIBRARY);
        repository.write("tests/mutants.rs", &(test("right", 4) + &test("wrong", 5)));
        repository.write("tools/promises.md", "| OB-1 | It doubles. |\n");
        repository.write("scripts/check-promises", include_str!("../../../scripts/check-promises"));
        let git = Command::new("git").arg("init").current_dir(&repository.0).output().unwrap();
        assert!(git.status.success());
        repository
    }

    fn write(&self, file: &str, text: &str) {
        let file = self.0.path().join(file);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    fn read(&self, file: &str) -> Option<String> {
        fs::read_to_string(self.0.path().join(file)).ok()
    }

    /// Its standard output if it succeeds, else its standard error.
    fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let mut mutants = Command::new(env!("CARGO_BIN_EXE_mutants"));
        let ended = mutants.args(arguments).current_dir(&self.0).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if ended.status.success() { Ok(text(ended.stdout)) } else { Err(text(ended.stderr)) }
    }
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn mutant_is_caught_only_by_newly_failing_test() {
    let repository = Repository::with(&[
        ["triple", "n * 2", "n * 3", "right"],
        ["square", "* 2", "* n", "right"],
        ["zero", "n * 2", "0", "wrong"],
        ["eight", "7", "8", "right"],
    ]);
    assert_says(&repository.run(&["triple"]).unwrap(), &["1 of 1 mutants caught"]);
    assert_eq!(repository.read("target/mutants/report.md"), None, "only a whole run is reported");

    assert_says(&repository.run(&[]).unwrap_err(), &["1 of 4 mutants caught"]);
    let rows = [
        "triple in src/lib.rs | caught by `right`",
        "square in src/lib.rs | SURVIVED",
        "zero in src/lib.rs | UNDECIDED",
    ];
    assert_says(&repository.read("target/mutants/report.md").unwrap(), &rows);
    assert_eq!(repository.read("src/lib.rs").unwrap(), LIBRARY);
}

#[test]
fn hanging_test_is_stopped_by_timeout() {
    let repository =
        Repository::with(&[["hang", "n * 2", "loop { std::thread::park() }", "right"]]);
    assert_says(&repository.run(&["--timeout=6"]).unwrap(), &["caught by a timeout of `right`"]);
}

#[test]
fn non_compiling_mutant_is_error_not_catch() {
    let repository = Repository::with(&[["typo", "n * 2", "m * 2", "right"]]);
    assert_says(&repository.run(&[]).unwrap_err(), &["does not compile", "m * 2"]);
    assert_eq!(repository.read("target/mutants/report.md"), None);
    assert_says(&repository.run(&["tpyo"]).unwrap_err(), &["tpyo is neither a mutant"]);
}

#[test]
fn check_reports_every_mutant_list_fault() {
    let repository = Repository::with(&[
        ["gone", "n + n", "n", "right"],
        ["ambiguous", "pub fn", "fn", "right"],
        ["constant", "= 1", "= 2", "right"],
        ["garbled", "n * 2", "n *", "right"],
        ["untested", "n * 2", "n", "other"],
    ]);
    repository.write("tools/promises.md", "| OB-2 | Now. |\n| TE-3 | Needs no mutant. |\n");
    let said = repository.run(&["--check"]).unwrap_err();
    let faults = [
        "gone: src/lib.rs: `n + n` matches 0 times",
        "ambiguous: src/lib.rs: `pub fn` matches 2 times",
        "constant: src/lib.rs: the anchor is not inside",
        "garbled: src/lib.rs: the changed function does not parse",
        "untested: no test other names OB-1",
        "OB-2 has no mutant",
    ];
    assert_says(&said, &faults);
    assert!(!said.contains("TE-3"), "{said}");
}
