//! Prints the public API in a file of rustdoc's JSON, one item a line.

use std::{
    collections::BTreeSet,
    env,
    error::Error,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use serde_json::Value;

const UNKNOWN_FORMAT: &str = "unknown format of rustdoc's JSON";

/// Auto traits that follow private fields and are not promised. `Send` and `Sync` are.
const INCIDENTAL: [&str; 6] =
    ["Freeze", "RefUnwindSafe", "StructuralPartialEq", "Unpin", "UnsafeUnpin", "UnwindSafe"];

/// Methods whose signature follows from the `impl` line above them.
const IMPLIED: [&str; 8] = [
    "::assert_fields_are_eq(",
    "::clone(",
    "::cmp(",
    "::default(",
    "::eq(",
    "::fmt(",
    "::hash<__H",
    "::partial_cmp(",
];

fn main() -> Result<(), Box<dyn Error>> {
    let path = PathBuf::from(env::args_os().nth(1).ok_or("usage: api RUSTDOC.json")?);
    let mut out = io::stdout().lock();
    for line in list(&path)? {
        writeln!(out, "{line}")?;
    }
    Ok(())
}

fn list(path: &Path) -> Result<Vec<String>, Box<dyn Error>> {
    let json: Value = serde_json::from_slice(&fs::read(path)?)?;
    let api = public_api::Builder::from_rustdoc_json(path).omit_blanket_impls(true).build()?;
    let mut lines = Vec::new();
    let mut in_core_trait = false;
    for line in api.items().map(ToString::to_string) {
        let is_noise = if line.starts_with("pub fn ") {
            in_core_trait && IMPLIED.iter().any(|method| line.contains(method))
        } else {
            let implemented = line.split_once(" for ").map_or("", |(before, _)| before);
            in_core_trait = implemented.contains(" core::");
            implemented.rsplit("::").next().is_some_and(|name| INCIDENTAL.contains(&name))
        };
        if !is_noise {
            lines.push(line);
        }
    }
    let exported = api.items().map(|item| item.id().0.to_string()).collect();
    let required = required_items(&json, &exported).ok_or(UNKNOWN_FORMAT)?;
    lines.extend(required.iter().map(|item| format!("required {item}")));
    Ok(lines)
}

/// Trait items without a default. Signatures do not show this, and a new one breaks implementors.
fn required_items(json: &Value, exported: &BTreeSet<String>) -> Option<BTreeSet<String>> {
    let index = json["index"].as_object()?;
    let name = index.get(&json["root"].to_string())?["name"].as_str()?;
    let mut required = BTreeSet::new();
    for owner in exported.iter().filter_map(|id| index.get(id)) {
        let ids = owner["inner"]["trait"]["items"].as_array().into_iter().flatten();
        for item in ids.filter_map(|id| index.get(&id.to_string())) {
            let default = ["/function/has_body", "/assoc_type/type", "/assoc_const/value"]
                .iter()
                .find_map(|field| item["inner"].pointer(field))?;
            if matches!(default, Value::Null | Value::Bool(false)) {
                let (owner, item) = (owner["name"].as_str()?, item["name"].as_str()?);
                required.insert(format!("{name}::{owner}::{item}"));
            }
        }
    }
    Some(required)
}
