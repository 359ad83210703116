//! Copies the named types that a schema uses from other schemas into it.
//!
//! Each schema is first flattened: its definitions move to a table, under their full names. The
//! main schema is then expanded again, with each definition in place of its first use.

use std::{
    collections::{HashMap, HashSet},
    fmt,
};

use serde_json::{Map, Value as Json};

use super::mismatch::truncate;

const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
const NAMED: [&str; 4] = ["record", "error", "enum", "fixed"];

/// The JSON parser reads nothing deeper.
const MAX_DEPTH: usize = 128;

#[derive(Debug)]
pub(super) enum Fault {
    Undefined(String),
    Ambiguous(String),
    TooDeep,
}

/// The distinct definitions of each full name.
type Definitions = HashMap<String, Vec<Json>>;

/// Returns `schema` with the types that it needs from `others`. Its own definitions take precedence.
pub(super) fn combine(mut schema: Json, others: Vec<Json>) -> Result<Json, Fault> {
    let mut definitions = Definitions::new();
    for mut other in others {
        flatten(&mut other, "", &mut definitions);
    }
    let mut own = Definitions::new();
    flatten(&mut schema, "", &mut own);
    definitions.extend(own);
    Expansion { definitions, expanded: HashSet::new() }.expand(&mut schema, "", 0)?;
    Ok(schema)
}

/// The JSON parser's depth limit bounds the recursion.
fn flatten(schema: &mut Json, namespace: &str, definitions: &mut Definitions) {
    let name = schema.as_object_mut().and_then(|attributes| qualify(attributes, namespace));
    let inner_namespace = name.as_deref().map_or(namespace, |name| split(name).0);
    for inner in inner_schemas(schema) {
        flatten(inner, inner_namespace, definitions);
    }
    if let Some(name) = name {
        let definition = std::mem::replace(schema, name.as_str().into());
        let known = definitions.entry(name).or_default();
        if !known.contains(&definition) {
            known.push(definition);
        }
    }
}

/// Gives a definition its full name, and returns it. `None` if this defines no named type.
fn qualify(attributes: &mut Map<String, Json>, enclosing: &str) -> Option<String> {
    let text = |key| attributes.get(key).and_then(Json::as_str);
    text("type").filter(|kind| NAMED.contains(kind))?;
    let name = full_name(text("name")?, text("namespace").unwrap_or(enclosing));
    match split(&name) {
        ("", simple) => {
            attributes.insert("name".to_owned(), simple.into());
            attributes.insert("namespace".to_owned(), "".into());
        }
        _ => {
            attributes.insert("name".to_owned(), name.as_str().into());
            attributes.remove("namespace");
        }
    }
    Some(name)
}

struct Expansion {
    definitions: Definitions,
    expanded: HashSet<String>,
}

impl Expansion {
    fn expand(&mut self, schema: &mut Json, namespace: &str, depth: usize) -> Result<(), Fault> {
        if depth > MAX_DEPTH {
            return Err(Fault::TooDeep);
        }
        let Some(used) = reference(schema) else {
            let mut inner = inner_schemas(schema).into_iter();
            return inner.try_for_each(|inner| self.expand(inner, namespace, depth + 1));
        };
        let (name, definition) = self.find(used, namespace)?;
        if !self.expanded.insert(name.clone()) {
            // Only inside a namespace does the null namespace need its leading dot.
            let written = name.strip_prefix('.').filter(|_| namespace.is_empty());
            *schema = written.unwrap_or(&name).into();
            return Ok(());
        }
        *schema = definition;
        self.expand(schema, split(&name).0, depth)
    }

    /// Like Java's parser, it falls back to a type without a namespace.
    fn find(&self, used: &str, namespace: &str) -> Result<(String, Json), Fault> {
        let within = |namespace| self.definitions.get_key_value(&full_name(used, namespace));
        let found = within(namespace).or_else(|| within(""));
        let shown = |name: &str| name.trim_start_matches('.').to_owned();
        match found.map(|(name, definitions)| (name, definitions.as_slice())) {
            Some((name, [definition])) => Ok((name.clone(), definition.clone())),
            Some((name, _)) => Err(Fault::Ambiguous(shown(name))),
            None => Err(Fault::Undefined(shown(&full_name(used, namespace)))),
        }
    }
}

/// The name of the type that this schema refers to, as `"Name"` or `{"type": "Name"}`.
fn reference(schema: &Json) -> Option<&str> {
    match schema {
        Json::String(name) => Some(name.as_str()),
        _ => schema.get("type")?.as_str().filter(|kind| !is_complex(kind)),
    }
    .filter(|name| !PRIMITIVES.contains(name))
}

fn is_complex(kind: &str) -> bool {
    NAMED.contains(&kind) || matches!(kind, "array" | "map")
}

/// The schemas directly inside this one, in the order in which a parser reads them.
fn inner_schemas(schema: &mut Json) -> Vec<&mut Json> {
    let key = match schema.get("type").map(Json::as_str) {
        Some(Some("record" | "error")) => "fields",
        Some(Some("array")) => "items",
        Some(Some("map")) => "values",
        Some(None) => "type",
        Some(Some(_)) => return Vec::new(),
        None => return schema.as_array_mut().into_iter().flatten().collect(),
    };
    match (key, schema.get_mut(key)) {
        ("fields", Some(Json::Array(fields))) => {
            fields.iter_mut().filter_map(|field| field.get_mut("type")).collect()
        }
        (_, inner) => inner.into_iter().collect(),
    }
}

/// A full name always has a dot here: `.Name` is in the null namespace.
fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') { name.to_owned() } else { format!("{namespace}.{name}") }
}

/// The namespace and the simple name.
fn split(full_name: &str) -> (&str, &str) {
    full_name.rsplit_once('.').unwrap_or(("", full_name))
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Undefined(name) => write!(
                f,
                "the type {:?} is not defined; check its spelling, or add the file that defines it",
                truncate(name)
            ),
            Self::Ambiguous(name) => write!(
                f,
                "the type {:?} has different definitions; leave out all but one",
                truncate(name)
            ),
            Self::TooDeep => write!(f, "its types are nested more than {MAX_DEPTH} levels deep"),
        }
    }
}
