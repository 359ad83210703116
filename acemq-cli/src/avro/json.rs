//! Any Avro value as JSON text, with a record's fields in the order of its schema.

use std::fmt;

use acemq::HeaderValue;
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;

use crate::output::header_value;

/// `serde_json::Value` would sort the fields, refuse bytes and turn NaN into null.
pub(super) struct Json(pub(super) String);

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Text).map(Self)
    }
}

struct Text;

impl<'de> Visitor<'de> for Text {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an Avro value")
    }

    fn visit_unit<E: Error>(self) -> Result<String, E> {
        Ok(Value::Null.to_string())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_f32<E: Error>(self, value: f32) -> Result<String, E> {
        // A cast would turn 0.1 into 0.10000000149011612.
        self.visit_f64(value.to_string().parse().map_err(E::custom)?)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<String, E> {
        Ok(header_value(&HeaderValue::F64(value)).to_string())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<String, E> {
        Ok(Value::from(value).to_string())
    }

    fn visit_bytes<E: Error>(self, value: &[u8]) -> Result<String, E> {
        Ok(header_value(&HeaderValue::Bytes(Bytes::copy_from_slice(value))).to_string())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<String, A::Error> {
        let mut text = String::new();
        while let Some(Json(item)) = items.next_element()? {
            text.extend([separator(&text), &item]);
        }
        Ok(format!("[{text}]"))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<String, A::Error> {
        let mut text = String::new();
        while let Some((Json(name), Json(value))) = entries.next_entry()? {
            text.extend([separator(&text), &name, ":", &value]);
        }
        Ok(format!("{{{text}}}"))
    }
}

fn separator(before: &str) -> &'static str {
    if before.is_empty() { "" } else { "," }
}
