//! Finds every page of the manual and extracts its code into `OUT_DIR`.
//!
//! `pages.rs` has one documented module per page, so that no page can be left out of the doctests.
//! Each block is also written to a file such as `guide_outbox-1.rust`, for tests to include.

use std::{collections::HashMap, env, error::Error, fmt::Write, fs, path::PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("../..");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    // Otherwise a test could pass on a block that has been removed from its page.
    fs::remove_dir_all(&out)?;
    fs::create_dir(&out)?;

    let mut pending = vec![root.join("README.md"), root.join("docs")];
    for path in &pending {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    let mut modules = String::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let page = path.strip_prefix(&root)?.with_extension("").display().to_string();
            let module = page.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "_");
            writeln!(modules, "#[doc = include_str!({path:?})]\nmod {module} {{}}")?;

            let text = fs::read_to_string(&path)?;
            let mut counts = HashMap::new();
            for (info, code) in blocks(&text) {
                let language = info.split_once(',').map_or(info, |(language, _)| language);
                if language == "rust" && (info.contains("ignore") || code.lines().any(is_hidden)) {
                    println!("cargo::error={page}.md: a Rust block is ignored or has hidden lines");
                }
                let number = counts.entry(language).and_modify(|n| *n += 1).or_insert(1);
                let name = module.trim_start_matches("docs_");
                fs::write(out.join(format!("{name}-{number}.{language}")), code)?;
            }
        }
    }
    Ok(fs::write(out.join("pages.rs"), modules)?)
}

/// The info string and content of each fenced block.
fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.split_once('\n')).map(|(info, code)| (info.trim(), code))
}

/// rustdoc compiles such a line, but GitHub shows the `#`, so the block could not be pasted.
fn is_hidden(line: &str) -> bool {
    line.split_whitespace().next() == Some("#")
}
