//! Reading the interface's JSON, which writes an empty table now as `{}` and now as `[]`.

use serde::{Deserialize as _, Deserializer, de::Error as _};
use serde_json::Value;

use crate::envelope::{HeaderValue, Headers};

/// A table of arguments.
pub(super) fn table<'de, D: Deserializer<'de>>(from: D) -> Result<Headers, D::Error> {
    match Value::deserialize(from)? {
        Value::Object(object) => Ok(headers(object)),
        Value::Null => Ok(Headers::new()),
        Value::Array(array) if array.is_empty() => Ok(Headers::new()),
        _ => Err(D::Error::custom("expected an object of arguments")),
    }
}

/// A name, or none: left out, `null`, or empty.
pub(super) fn name<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let name: Option<String> = Option::deserialize(from)?;
    Ok(name.filter(|name| !name.is_empty()))
}

/// A list of names, or `None` for the broker's placeholders.
pub(super) fn names<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    Ok(serde_json::from_value(Value::deserialize(from)?).ok())
}

/// A number, or `None` for the broker's placeholders, such as `"undefined"`.
pub(super) fn number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    Ok(Value::deserialize(from)?.as_u64())
}

/// A boolean that is `null` where it does not apply, like `exclusive` of a quorum queue.
pub(super) fn flag<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    Ok(Value::deserialize(from)? == true)
}

/// Words, as a list or separated by commas.
pub(super) fn words<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(serde::Deserialize)]
    #[serde(untagged)]
    enum Words {
        List(Vec<String>),
        Text(String),
    }
    Ok(match Words::deserialize(from)? {
        Words::List(list) => list,
        Words::Text(text) => {
            text.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
        }
    })
}

fn headers(object: serde_json::Map<String, Value>) -> Headers {
    object.into_iter().map(|(name, json)| (name, value(json))).collect()
}

fn value(json: Value) -> HeaderValue {
    match json {
        Value::Null => HeaderValue::Null,
        Value::Bool(truth) => HeaderValue::Bool(truth),
        Value::Number(number) => number.as_i64().map_or_else(
            || HeaderValue::F64(number.as_f64().unwrap_or(f64::NAN)),
            HeaderValue::I64,
        ),
        Value::String(text) => HeaderValue::Text(text),
        Value::Array(values) => HeaderValue::List(values.into_iter().map(value).collect()),
        Value::Object(object) => HeaderValue::Table(headers(object)),
    }
}
