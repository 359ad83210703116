//! Matching for headers exchanges.

use crate::{
    envelope::{HeaderValue, Headers},
    error::ErrorKind,
};

const MATCH: &str = "x-match";

/// The condition of one binding.
pub(crate) struct HeaderCondition {
    /// Whether one matching header suffices.
    any: bool,
    headers: Vec<(String, HeaderValue)>,
}

impl HeaderCondition {
    /// Parses a binding's arguments. `all` and `any` ignore names that start with `x-`.
    pub(crate) fn of(arguments: &Headers) -> Result<Self, (ErrorKind, String)> {
        let (any, with_x) = match arguments.get(MATCH) {
            None => (false, false),
            Some(HeaderValue::Text(how)) => match how.as_str() {
                "all" => (false, false),
                "any" => (true, false),
                "all-with-x" => (false, true),
                "any-with-x" => (true, true),
                other => return Err(wrong(&format!("{other:?}"))),
            },
            Some(_) => return Err(wrong("no text")),
        };
        let asked = |name: &str| name != MATCH && (with_x || !name.starts_with("x-"));
        let headers = arguments
            .iter()
            .filter(|(name, _)| asked(name))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        Ok(Self { any, headers })
    }

    pub(crate) fn matches(&self, headers: &Headers) -> bool {
        let mut found = self
            .headers
            .iter()
            .map(|(name, asked)| headers.get(name).is_some_and(|value| is_same(asked, value)));
        if self.any { found.any(|found| found) } else { found.all(|found| found) }
    }
}

fn wrong(what: &str) -> (ErrorKind, String) {
    let why = format!("{MATCH} is {what}; expected all, any, all-with-x or any-with-x");
    (ErrorKind::Config, why)
}

/// Compares values as RabbitMQ 4 does. Integer and float widths do not matter, text equals bytes,
/// and a number never equals text. A void argument matches any value.
fn is_same(asked: &HeaderValue, value: &HeaderValue) -> bool {
    use HeaderValue::{Null, Timestamp};
    match (asked, value) {
        (Null, _) => true,
        // RabbitMQ converts a message's timestamp to milliseconds, but not a binding's.
        (_, Timestamp(seconds)) => {
            integer(asked).is_some_and(|asked| asked == i128::from(*seconds) * 1_000)
        }
        _ => {
            asked == value
                || is_equal(integer(asked), integer(value))
                || is_equal(float(asked), float(value))
                || is_equal(bytes(asked), bytes(value))
        }
    }
}

fn is_equal<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.is_some() && one == other
}

fn integer(value: &HeaderValue) -> Option<i128> {
    match value {
        HeaderValue::Timestamp(seconds) => Some((*seconds).into()),
        other => other.as_i64().map(i128::from),
    }
}

fn float(value: &HeaderValue) -> Option<f64> {
    match *value {
        HeaderValue::F32(number) => Some(number.into()),
        HeaderValue::F64(number) => Some(number),
        _ => None,
    }
}

fn bytes(value: &HeaderValue) -> Option<&[u8]> {
    match value {
        HeaderValue::Text(text) => Some(text.as_bytes()),
        HeaderValue::OpaqueText(bytes) | HeaderValue::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}
