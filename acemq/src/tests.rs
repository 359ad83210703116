//! The import rules of `acemq`, `acemq-sql` and `acemq-cli`, checked on their source text.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

type ModulePath = Vec<String>;
/// The imports of each file, as absolute paths.
type Graph = BTreeMap<ModulePath, Vec<ModulePath>>;

/// The modules of `acemq` whose files must not import each other in a cycle.
const ACYCLIC: [&str; 8] =
    ["transport::amqp", "portable", "handler", "consume", "streams", "outbox", "saga", "replay"];

/// The layers within `transport::amqp`, lowest first.
const DRIVER_LAYERS: [&str; 10] = [
    "frame",
    "address",
    "error",
    "limits",
    "connection",
    "channel",
    "lookup",
    "link",
    "dial",
    "fuzzing",
];

/// The layers within `saga::durable`, lowest first.
const SAGA_LAYERS: [&str; 9] =
    ["store", "journal", "steps", "engine", "instances", "worker", "calls", "builder", "fuzzing"];

#[test]
fn imports_follow_layers_without_cycles() {
    let graph = layered("acemq", &["tests", "conformance"]);
    check_layers(&file_graph(&graph, "crate::transport::amqp"), &DRIVER_LAYERS);
    check_layers(&file_graph(&graph, "crate::saga::durable"), &SAGA_LAYERS);
    for root in ACYCLIC {
        check_acyclic(file_graph(&graph, &format!("crate::{root}")));
    }
}

/// The folders of `consume` that decide about failures.
const DISCIPLINES: [&str; 3] = ["copying", "ordered", "rejecting"];

#[test]
fn run_loop_and_disciplines_do_not_import_each_others_insides() {
    let consume = split("crate::consume");
    let graph = layered("acemq", &["tests", "conformance"]);
    let mut checked = 0;
    for (file, imports) in graph.iter().filter(|(file, _)| file.starts_with(&consume)) {
        let Some(from) = file.get(2).map(String::as_str) else { continue };
        let allowed: &[&str] = match from {
            "run" => &["failures_queue"],
            "settle" => &["failures_queue", "run"],
            _ if DISCIPLINES.contains(&from) => &["failures_queue", "run", "settle"],
            _ => continue,
        };
        for import in imports.iter().filter(|it| it.starts_with(&consume) && it[2] != from) {
            assert!(allowed.contains(&&*import[2]), "{file:?} imports {import:?}");
            // Only what the folder's `mod.rs` exports.
            assert_eq!(import.len(), 4, "{file:?} imports {import:?}");
            checked += 1;
        }
    }
    assert!(checked > 50, "imports were not recognized");
}

#[test]
fn sql_imports_follow_layers_without_cycles() {
    check_acyclic(file_graph(&layered("acemq-sql", &["tests"]), "crate"));
}

#[test]
fn cli_commands_import_without_cycles() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("acemq-cli").join("src");
    let mut graph = Graph::new();
    scan(&source, &split("crate"), &["tests"], &mut graph);
    check_acyclic(file_graph(&graph, "crate::commands"));
}

/// Returns a crate's imports, after checking them against the layers that its `lib.rs` lists.
fn layered(package: &str, test_modules: &[&str]) -> Graph {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(package).join("src");
    let root = fs::read_to_string(source.join("lib.rs")).unwrap();
    let mut layers = BTreeMap::new();
    for line in root.lines().filter_map(|line| line.strip_prefix("// layer ")) {
        let (number, modules) = line.split_once(':').unwrap();
        let number: u32 = number.trim().parse().unwrap();
        layers.extend(modules.split_whitespace().map(|module| (module, number)));
    }
    let mut graph = Graph::new();
    scan(&source, &split("crate"), test_modules, &mut graph);
    let mut root_exports = graph.remove(&split("crate")).unwrap();
    root_exports.extend(graph.remove(&split("crate::root_paths")).unwrap_or_default());
    for (file, imports) in &mut graph {
        let from = file[1].as_str();
        assert!(layers.contains_key(from), "lib.rs lists no layer for {from}");
        for import in imports.iter_mut().filter(|import| import.len() > 1) {
            // `crate::Name` counts as the path that the root re-exports.
            if !layers.contains_key(import[1].as_str())
                && let Some(export) = root_exports.iter().find(|path| path.last() == import.get(1))
            {
                import.clone_from(export);
            }
            let to = import[1].as_str();
            assert!(
                to == from || layers.get(to).is_some_and(|layer| *layer < layers[from]),
                "{} imports {}, which is not in a lower layer",
                file.join("::"),
                import.join("::"),
            );
        }
    }
    graph
}

fn check_layers(files: &Graph, layers: &[&str]) {
    let layer = |file: &ModulePath| match file.get(3) {
        Some(name) => layers.iter().position(|layer| layer == name).expect("a known layer"),
        None => layers.len(),
    };
    for (file, imports) in files {
        for import in imports {
            assert!(layer(import) <= layer(file), "{file:?} imports {import:?}");
        }
    }
}

fn check_acyclic(mut files: Graph) {
    while !files.is_empty() {
        let before = files.clone();
        let imported: BTreeSet<_> = before.values().flatten().collect();
        files.retain(|file, imports| {
            imported.contains(file) && imports.iter().any(|import| before.contains_key(import))
        });
        let names: Vec<_> = files.keys().map(|file| file.join("::")).collect();
        assert!(files.len() < before.len(), "import cycle among {names:?}");
    }
}

/// Which files under `root` each file under `root` imports.
fn file_graph(graph: &Graph, root: &str) -> Graph {
    let root = split(root);
    let mut graph = graph.clone();
    graph.retain(|file, _| file.starts_with(&root));
    let files: Vec<_> = graph.keys().cloned().collect();
    for (module, imports) in &mut graph {
        let file_of = |path: &ModulePath| files.iter().rfind(|file| path.starts_with(file));
        *imports =
            imports.iter().filter_map(file_of).filter(|file| *file != module).cloned().collect();
    }
    assert!(graph.values().flatten().count() > files.len(), "imports were not recognized");
    graph
}

/// Collects the imports of every file except tests.
fn scan(directory: &Path, parent: &[String], test_modules: &[&str], graph: &mut Graph) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let module = match path.file_stem().unwrap().to_str().unwrap() {
            name if test_modules.contains(&name) => continue,
            "lib" | "mod" => parent.to_vec(),
            name => [parent, &[name.to_owned()]].concat(),
        };
        if path.is_dir() {
            scan(&path, &module, test_modules, graph);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let imports = imports(&fs::read_to_string(path).unwrap(), &module);
            graph.insert(module, imports);
        }
    }
}

/// The `use` trees and the inline paths into the crate of a file, up to its test module.
fn imports(source: &str, module: &[String]) -> Vec<ModulePath> {
    let code = source.lines().take_while(|line| *line != "mod tests {");
    let mut lines = code.map(str::trim).filter(|line| !line.starts_with("//"));
    let is_local = |name: &str| {
        matches!(name, "crate" | "super" | "self") || source.contains(&format!("mod {name};"))
    };
    let mut paths = Vec::new();
    while let Some(line) = lines.next() {
        let statement = match line.strip_prefix("pub(").and_then(|rest| rest.split_once(") ")) {
            Some((_visibility, rest)) => rest,
            None => line.trim_start_matches("pub "),
        };
        if let Some(tree) = statement.strip_prefix("use ") {
            let mut tree = tree.to_owned();
            while !tree.contains(';') {
                tree.push_str(lines.next().unwrap());
            }
            paths.extend(expand(&tree, module));
        } else {
            let words = statement.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
            for word in
                words.filter(|word| word.split_once("::").is_some_and(|(start, _)| is_local(start)))
            {
                paths.extend(expand(&format!("{word};"), module));
            }
        }
    }
    paths
}

/// Expands the `use` tree at the start of `source` into absolute paths.
fn expand(source: &str, module: &[String]) -> Vec<ModulePath> {
    let mut prefixes = vec![module.to_vec()];
    let mut paths = Vec::new();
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

fn split(path: &str) -> ModulePath {
    path.split("::").map(str::to_owned).collect()
}
