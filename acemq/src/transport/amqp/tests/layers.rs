//! The import rules of this module.

use std::{collections::BTreeMap, fs, path::Path};

const LAYERS: [&str; 9] =
    ["frame", "address", "error", "limits", "connection", "channel", "link", "dial", "fuzzing"];
const ROOT: [&str; 3] = ["crate", "transport", "amqp"];

type ModulePath = Vec<String>;

/// Collects the imports of every file except tests.
fn scan(directory: &Path, parent: &[String], modules: &mut BTreeMap<ModulePath, Vec<ModulePath>>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let module = match path.file_stem().unwrap().to_str().unwrap() {
            "tests" => continue,
            "mod" => parent.to_vec(),
            name => [parent, &[name.to_owned()]].concat(),
        };
        if path.is_dir() {
            scan(&path, &module, modules);
        } else {
            let source = fs::read_to_string(path).unwrap().replace(") use ", "\nuse ");
            let trees = source.split("\nuse ").skip(1);
            let imports = trees.flat_map(|tree| expand(tree, &module)).collect();
            modules.insert(module, imports);
        }
    }
}

/// Expands the `use` tree at the start of `source` into absolute paths.
fn expand(source: &str, module: &[String]) -> Vec<ModulePath> {
    let (mut prefixes, mut paths) = (vec![module.to_vec()], Vec::new());
    for part in source[..source.find(';').unwrap()].split_inclusive(['{', ',', '}']) {
        let mut path = prefixes.last().unwrap().clone();
        let names = part.trim_end_matches(['{', ',', '}']).trim();
        for name in names.split("::").filter_map(|name| name.split_whitespace().next()) {
            match name {
                "crate" => path.truncate(1),
                "super" => path.truncate(path.len() - 1),
                "self" => {}
                _ => path.push(name.to_owned()),
            }
        }
        if part.ends_with('{') {
            prefixes.push(path);
        } else if !names.is_empty() {
            paths.push(path);
        }
        if part.ends_with('}') {
            prefixes.pop();
        }
    }
    paths
}

#[test]
fn imports_point_down_the_layers_and_form_no_cycle() {
    let mut graph = BTreeMap::new();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/transport/amqp");
    scan(&directory, &ROOT.map(str::to_owned), &mut graph);
    let files: Vec<_> = graph.keys().cloned().collect();
    let layer = |module: &ModulePath| match module.get(ROOT.len()) {
        Some(name) => LAYERS.iter().position(|layer| layer == name).expect("a known layer"),
        None => LAYERS.len(),
    };
    for (module, imports) in &mut graph {
        let file_of = |path: &ModulePath| files.iter().rfind(|file| path.starts_with(file));
        *imports =
            imports.iter().filter_map(file_of).filter(|file| *file != module).cloned().collect();
        for import in &*imports {
            assert!(layer(import) <= layer(module), "{module:?} imports {import:?}");
        }
    }
    assert!(graph.values().flatten().count() > files.len(), "imports were not recognized");
    while !graph.is_empty() {
        let before = graph.clone();
        graph.retain(|_, imports| imports.iter().any(|import| before.contains_key(import)));
        assert!(graph.len() < before.len(), "import cycle among {:?}", graph.keys());
    }
}
