//! Prints the public API in a file of rustdoc's JSON, one item a line.
//!
//! Items with `#[doc(hidden)]` follow, marked `hidden`, because some of them were released.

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
    let mut json: Value = serde_json::from_slice(&fs::read(&path)?)?;
    let plumbing = hidden_trait_items(&json).ok_or(UNKNOWN_FORMAT)?;
    let mut list_without = |is_left_out: fn(&Value) -> bool| {
        let index = json["index"].as_object_mut().ok_or(UNKNOWN_FORMAT)?;
        index.retain(|id, item| !plumbing.contains(id) && !is_left_out(item));
        list(&json, &path.with_extension("pruned.json"))
    };
    // A hidden re-export would repeat every line of its item.
    let all = list_without(|item| is_hidden(item) && item["inner"]["use"].is_object())?;
    let visible = list_without(is_hidden)?;
    let known: BTreeSet<_> = visible.iter().collect();
    let hidden: BTreeSet<_> = all.iter().filter(|line| !known.contains(line)).collect();
    let mut out = io::stdout().lock();
    for line in &visible {
        writeln!(out, "{line}")?;
    }
    for line in hidden {
        writeln!(out, "hidden {line}")?;
    }
    Ok(())
}

fn is_hidden(item: &Value) -> bool {
    item["attrs"].as_array().into_iter().flatten().any(|it| it["other"] == "#[doc(hidden)]")
}

/// The ids of hidden trait items and of their implementations, none of which was released.
fn hidden_trait_items(json: &Value) -> Option<BTreeSet<String>> {
    let index = json["index"].as_object()?;
    let members = |owner: &Value| -> Vec<&Value> {
        let ids = owner["items"].as_array().into_iter().flatten();
        ids.filter_map(|id| index.get(&id.to_string())).collect()
    };
    let mut ids = BTreeSet::new();
    for item in index.values() {
        let implementation = &item["inner"]["impl"];
        let implemented = index.get(&implementation["trait"]["id"].to_string());
        let mut hidden = members(&implemented.unwrap_or(item)["inner"]["trait"]);
        hidden.retain(|member| is_hidden(member));
        let mut own = members(implementation);
        own.retain(|member| hidden.iter().any(|hidden| hidden["name"] == member["name"]));
        ids.extend(hidden.iter().chain(&own).map(|member| member["id"].to_string()));
    }
    Some(ids)
}

/// `scratch` is overwritten, because public-api reads only files.
fn list(json: &Value, scratch: &Path) -> Result<Vec<String>, Box<dyn Error>> {
    fs::write(scratch, serde_json::to_vec(json)?)?;
    let api = public_api::Builder::from_rustdoc_json(scratch).omit_blanket_impls(true).build()?;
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
    let required = required_items(json, &exported).ok_or(UNKNOWN_FORMAT)?;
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
