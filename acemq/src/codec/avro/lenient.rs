//! Lets apache-avro parse schemas that it rejects and other implementations accept.
//!
//! It rejects aliases that are not names, hyphens in namespaces, and some valid defaults. These are
//! hidden from the parser here and restored when the layout is built. It also rejects attributes of
//! the wrong JSON type, such as `"doc": null`, which stored schemas may have. Those are dropped.

use serde_json::{Map, Value as Json};

/// The attribute that carries a field's default past the parser.
pub(super) const DEFAULT: &str = "acemq.default";

/// Starts a name segment whose remainder is hex-encoded.
const ESCAPED: &str = "_acemq_hex_";

/// Rewrites a schema in place. serde_json's depth limit bounds the recursion.
pub(super) fn relax(schema: &mut Json) {
    match schema {
        Json::String(reference) => escape_namespace_of(reference),
        Json::Array(branches) => branches.iter_mut().for_each(relax),
        Json::Object(attributes) => {
            drop_mistyped(attributes);
            for (key, value) in attributes {
                match (key.as_str(), value) {
                    ("type" | "items" | "values", inner) => relax(inner),
                    ("name", Json::String(name)) => escape_namespace_of(name),
                    ("namespace", Json::String(name)) if !name.is_empty() => *name = escape(name),
                    ("aliases", Json::Array(aliases)) => {
                        for alias in aliases {
                            if let Json::String(alias) = alias {
                                *alias = escape(alias);
                            }
                        }
                    }
                    ("fields", Json::Array(fields)) => fields.iter_mut().for_each(relax_field),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

fn relax_field(field: &mut Json) {
    let Json::Object(field) = field else { return };
    drop_mistyped(field);
    if let Some(default) = field.remove("default") {
        field.insert(DEFAULT.to_owned(), default);
    }
    if let Some(schema) = field.get_mut("type") {
        relax(schema);
    }
}

fn drop_mistyped(attributes: &mut Map<String, Json>) {
    attributes.retain(|key, value| {
        match (key.as_str(), &mut *value) {
            ("doc" | "namespace", text) => return text.is_string(),
            ("aliases", Json::Array(aliases)) => aliases.retain(Json::is_string),
            ("aliases", _) => return false,
            ("fields", Json::Array(fields)) => fields.retain(Json::is_object),
            _ => {}
        }
        true
    });
}

fn escape_namespace_of(full_name: &mut String) {
    if let Some((namespace, name)) = full_name.rsplit_once('.')
        && !namespace.is_empty()
    {
        *full_name = format!("{}.{name}", escape(namespace));
    }
}

fn escape(name: &str) -> String {
    let segments = name.split('.').map(|segment| {
        if segment.starts_with(|c: char| !c.is_ascii_digit())
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        {
            return segment.to_owned();
        }
        let hex: String = segment.bytes().map(|byte| format!("{byte:02x}")).collect();
        format!("{ESCAPED}{hex}")
    });
    segments.collect::<Vec<_>>().join(".")
}

/// Returns a full name as the schema's author wrote it.
pub(super) fn restore(name: &str) -> String {
    let decode = |segment: &str| {
        let hex = segment.strip_prefix(ESCAPED)?;
        let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        String::from_utf8((0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?).ok()
    };
    let segments =
        name.split('.').map(|segment| decode(segment).unwrap_or_else(|| segment.to_owned()));
    segments.collect::<Vec<_>>().join(".")
}
