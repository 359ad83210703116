//! The stored form of keys, texts and times. Changing it would make known keys look new.

use std::{
    fmt::Write as _,
    str::FromStr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use crate::{
    error::{Error, ErrorKind, Result},
    util::{clock::CENTURY, sha256_hex},
};

pub(crate) const KEY_WIDTH: usize = 255;
/// What a key keeps besides digits and lower-case letters.
pub(super) const KEY_PUNCTUATION: &str = "/.-_:";

/// Escapes capitals, spaces and accents, so that no collation merges two keys. A long key is hashed,
/// under a prefix that no escape produces.
pub(crate) fn key(key: &str) -> String {
    let escaped = escape(key.as_bytes(), |c| {
        c.is_ascii_lowercase() || c.is_ascii_digit() || KEY_PUNCTUATION.contains(c)
    });
    if escaped.len() <= KEY_WIDTH { escaped } else { format!("%h{}", sha256_hex(key.as_bytes())) }
}

/// Escapes all but printable ASCII, and what a client that inlines values could misread.
pub(crate) fn text(bytes: impl AsRef<[u8]>) -> String {
    escape(bytes.as_ref(), |c| matches!(c, ' '..='~') && !matches!(c, '%' | '\\' | '\'' | '?'))
}

fn escape(bytes: &[u8], is_plain: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for &byte in bytes {
        if is_plain(byte.into()) {
            escaped.push(byte.into());
        } else {
            let _ = write!(escaped, "%{byte:02x}");
        }
    }
    escaped
}

/// Reverses an escape. An incomplete one, as at the end of a truncated reason, is kept as it is.
pub(crate) fn to_bytes(stored: &str) -> Vec<u8> {
    let mut parts = stored.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let decoded = part
            .split_at_checked(2)
            .and_then(|(code, rest)| Some((u8::from_str_radix(code, 16).ok()?, rest)));
        let (byte, rest) = decoded.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend_from_slice(rest.as_bytes());
    }
    bytes
}

pub(super) fn to_string(stored: &str) -> String {
    String::from_utf8_lossy(&to_bytes(stored)).into_owned()
}

pub(super) fn to_number<T: FromStr>(stored: &str) -> Result<T> {
    stored.parse().map_err(|_| {
        let text = format!("cannot read a row: the client returned {stored:?} for an integer");
        Error::new(ErrorKind::Store, text)
    })
}

pub(super) fn to_time(stored: &str) -> Result<SystemTime> {
    Ok(UNIX_EPOCH + Duration::from_micros(to_number(stored)?))
}

/// Checks the number of a row's columns.
pub(super) fn to_columns<const N: usize>(row: Vec<String>) -> Result<[String; N]> {
    row.try_into().map_err(|row: Vec<_>| {
        let text = format!("cannot read a row: the client returned {} of {N} columns", row.len());
        Error::new(ErrorKind::Store, text)
    })
}

/// Microseconds since the Unix epoch.
pub(super) fn time(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_micros().try_into().unwrap_or(i64::MAX)
}

pub(super) fn now() -> i64 {
    time(SystemTime::now())
}

pub(super) fn after(delay: Duration) -> i64 {
    time(SystemTime::now() + delay.min(CENTURY))
}

pub(super) fn ago(age: Duration) -> i64 {
    time(SystemTime::now().checked_sub(age).unwrap_or(UNIX_EPOCH))
}

/// A random fencing token of 32 characters.
pub(super) fn token() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_forms_are_stable() {
        assert_eq!(key("billing/Order-1 é%"), "billing/%4frder-1%20%c3%a9%25");
        assert_eq!(key(&"A".repeat(85)), "%41".repeat(85));
        assert_eq!(key(&"A".repeat(86)), format!("%h{}", sha256_hex(&[b'A'; 86])));
        assert_eq!(text("{\"It's\": 5%?}\\\n"), "{\"It%27s\": 5%25%3f}%5c%0a");
        assert_eq!(to_string("a%41%4"), "aA%4");
    }
}
