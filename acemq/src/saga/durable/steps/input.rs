//! Decodes the stored input of a step, and names the field that does not match.

use std::{fmt, iter::successors, ops::Range};

use serde::de::DeserializeOwned;

use crate::{
    codec::from_json,
    error::{Error, HandlerError, Result},
};

pub(crate) fn decode<T: DeserializeOwned>(json: &str) -> Result<T> {
    from_json(json).map_err(|error| match mismatched_field::<T>(json) {
        Some(field) => Error::new(error.kind(), format!("field `{field}`: {error}")),
        None => error,
    })
}

/// The source of an error of [`decode_saga_input`], by which it is recognized inside a step's error.
#[derive(Debug)]
struct SagaInputMismatch(Error);

impl fmt::Display for SagaInputMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for SagaInputMismatch {}

pub(crate) fn decode_saga_input<T: DeserializeOwned>(json: &str) -> Result<T> {
    decode(json).map_err(|error| {
        let text = format!("cannot read the saga's input: {error}");
        Error::new(error.kind(), text).with_source(SagaInputMismatch(error))
    })
}

/// Why a step could not read the saga's input, if that is its error. A fatal error stays a refusal.
pub(crate) fn saga_input_mismatch(error: &HandlerError) -> Option<&Error> {
    let mut causes = successors(Some(error.cause()), |&cause| cause.source());
    let mismatch = causes.find_map(|cause| cause.downcast_ref::<SagaInputMismatch>())?;
    (!error.is_fatal()).then_some(&mismatch.0)
}

/// The innermost struct field around the error. serde names a missing field, but gives only the
/// position of one that has the wrong type.
fn mismatched_field<T: DeserializeOwned>(json: &str) -> Option<&str> {
    // Stored JSON is one line, so the column is a byte offset.
    let error_at = |json: &str| serde_json::from_str::<T>(json).err().map(|error| error.column());
    let position = error_at(json)?;
    // The keys of a map are data, which an error must not quote. Only a struct skips an unknown key.
    let is_field = |key: &Range<usize>| {
        let mut renamed = json.to_owned();
        renamed.replace_range(key.clone(), &"?".repeat(key.len()));
        error_at(&renamed).is_none_or(|later| later > position)
    };
    json.get(keys_around(json, position).rev().find(is_field)?)
}

/// The keys of the objects that are open at `position`, outermost first.
fn keys_around(json: &str, position: usize) -> impl DoubleEndedIterator<Item = Range<usize>> {
    let mut open = Vec::new();
    let mut string = 0..0;
    let mut bytes = json.bytes().enumerate().take(position);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'{' => open.push(None),
            b'}' => _ = open.pop(),
            b':' => {
                open.pop();
                open.push(Some(string.clone()));
            }
            b'"' => {
                while let Some((end, byte)) = bytes.next() {
                    match byte {
                        b'\\' => _ = bytes.next(),
                        b'"' => {
                            string = at + 1..end;
                            break;
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    open.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[derive(Debug, Default, serde::Deserialize)]
    #[serde(default)]
    struct Trip {
        note: String,
        fare: Option<Fare>,
        seats: HashMap<String, u8>,
        rooms: HashMap<u32, u8>,
        legs: Vec<Fare>,
    }

    #[derive(Debug, serde::Deserialize)]
    #[expect(dead_code, reason = "it is only decoded")]
    struct Fare {
        cents: u32,
    }

    #[test]
    fn mismatch_names_field_and_no_data() {
        for (json, field) in [
            (r#"{"note":4111}"#, Some("note")),
            (r#"{"note":{"4111":1}}"#, Some("note")),
            (r#"{"note":"é\"}:{\\","fare":{"cents":"4111"}}"#, Some("cents")),
            (r#"{"fare":{}}"#, Some("fare")),
            (r#"{"legs":[{"cents":1},4111]}"#, Some("legs")),
            (r#"{"seats":{"4111":"a"}}"#, Some("seats")),
            (r#"{"rooms":{"4111":"a"}}"#, Some("rooms")),
            ("4111", None),
            ("", None),
        ] {
            assert_eq!(mismatched_field::<Trip>(json), field, "{json}");
            assert!(!decode::<Trip>(json).unwrap_err().to_string().contains("4111"), "{json}");
        }
    }
}
