//! The import rules of the core modules.

use std::{collections::BTreeMap, fs, path::Path};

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

/// The imports of each file under `root`, as absolute paths.
fn imports(root: &str) -> BTreeMap<ModulePath, Vec<ModulePath>> {
    let mut graph = BTreeMap::new();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(root);
    let module: ModulePath =
        ["crate"].into_iter().chain(root.split('/')).map(str::to_owned).collect();
    scan(&directory, &module, &mut graph);
    graph
}

/// Which files under `root` each file imports.
fn file_graph(root: &str) -> BTreeMap<ModulePath, Vec<ModulePath>> {
    let mut graph = imports(root);
    let files: Vec<_> = graph.keys().cloned().collect();
    for (module, imports) in &mut graph {
        let file_of = |path: &ModulePath| files.iter().rfind(|file| path.starts_with(file));
        *imports =
            imports.iter().filter_map(file_of).filter(|file| *file != module).cloned().collect();
    }
    assert!(graph.values().flatten().count() > files.len(), "imports were not recognized");
    graph
}

#[test]
fn the_core_modules_have_no_import_cycle() {
    for root in ["transport/amqp", "handler", "consume", "stream"] {
        let mut graph = file_graph(root);
        while !graph.is_empty() {
            let before = graph.clone();
            graph.retain(|_, imports| imports.iter().any(|import| before.contains_key(import)));
            assert!(graph.len() < before.len(), "import cycle among {:?}", graph.keys());
        }
    }
}

#[test]
fn the_amqp_driver_imports_only_lower_layers() {
    const LAYERS: [&str; 9] =
        ["frame", "address", "error", "limits", "connection", "channel", "link", "dial", "fuzzing"];
    let layer = |module: &ModulePath| match module.get(3) {
        Some(name) => LAYERS.iter().position(|layer| layer == name).expect("a known layer"),
        None => LAYERS.len(),
    };
    for (module, imports) in file_graph("transport/amqp") {
        for import in imports {
            assert!(layer(&import) <= layer(&module), "{module:?} imports {import:?}");
        }
    }
}

#[test]
fn the_handler_pipeline_and_the_stream_consumer_do_not_import_the_queue_consumer() {
    for (root, forbidden) in [("handler", "consume"), ("handler", "stream"), ("stream", "consume")]
    {
        for (module, imports) in imports(root) {
            let is_forbidden =
                |path: &ModulePath| path.get(1).is_some_and(|name| name == forbidden);
            assert!(!imports.iter().any(is_forbidden), "{module:?} imports {forbidden}");
        }
    }
}
