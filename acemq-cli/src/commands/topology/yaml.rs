//! Reading YAML, and refusing the unquoted values that it would silently change.

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

/// The keys whose values YAML types by their spelling.
const UNTYPED: [&str; 2] = ["arguments", "headers"];
/// The keys for which no value means an empty collection.
const COLLECTIONS: [&str; 6] =
    ["arguments", "bindings", "exchanges", "headers", "present", "queues"];

pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    // A snippet has several lines, and errors are printed on one.
    let options = serde_saphyr::options! { with_snippet: false, coerce_quoted_scalars: true };
    let parsed = serde_saphyr::from_str_with_options(text, options);
    let parsed = parsed.map_err(|error| error.to_string())?;
    check_values(text).map(|()| parsed)
}

/// A collection that the parser is inside.
enum Open {
    Sequence,
    /// With the key, once that has been read, and its line.
    Mapping(Option<(String, usize)>),
}

fn check_values(text: &str) -> Result<(), String> {
    let mut path = Vec::new();
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        match (&event, path.last_mut()) {
            (Event::Scalar { value: name, .. }, Some(Open::Mapping(key @ None))) => {
                *key = Some((name.to_string(), span.start.line()));
                continue;
            }
            (Event::SequenceStart { .. }, _) => path.push(Open::Sequence),
            (Event::MappingStart { .. }, _) => path.push(Open::Mapping(None)),
            (Event::SequenceEnd { .. } | Event::MappingEnd { .. }, _) => drop(path.pop()),
            (Event::Scalar { value, style: ScalarStyle::Plain { .. }, tag: None, .. }, _) => {
                // The parser spells a missing value as `~`.
                check_plain(if span.is_empty() { "" } else { value }, &path)?;
            }
            (Event::Scalar { .. } | Event::Alias { .. }, _) => {}
            _ => continue,
        }
        if let Some(Open::Mapping(key)) = path.last_mut() {
            *key = None;
        }
    }
    Ok(())
}

fn check_plain(value: &str, path: &[Open]) -> Result<(), String> {
    let mut keys = path.iter().rev().filter_map(|open| match open {
        Open::Mapping(key) => key.as_ref(),
        Open::Sequence => None,
    });
    let Some((key, line)) = keys.next() else { return Ok(()) };
    let within = keys.map(|(key, _)| key.as_str()).find(|key| UNTYPED.contains(key));
    if value.is_empty() && (within.is_some() || !COLLECTIONS.contains(&key.as_str())) {
        return Err(format!(
            "line {line}: {key} has no value; # starts a comment, so write \"#\" in quotes"
        ));
    }
    if within.is_none() && !key.ends_with("routing-key") {
        return Ok(());
    }
    let Ok(read) = serde_saphyr::from_str::<Value>(value) else { return Ok(()) };
    let is_changed = match (&read, within) {
        (Value::Null, None) => true,
        (Value::Bool(_) | Value::Number(_), Some(within)) => {
            // Digit separators are deliberate in a limit, but not in a header.
            let digits = if within == "arguments" { &value.replace('_', "") } else { value };
            !read.to_string().eq_ignore_ascii_case(digits)
        }
        _ => false,
    };
    if is_changed {
        return Err(format!(
            "line {line}: YAML reads {key}: {value} as {read}; write \"{value}\" for the text{}",
            if read.is_null() { String::new() } else { format!(", or {read}") }
        ));
    }
    Ok(())
}
