//! Escaping bytes where text is expected.

use std::{borrow::Cow, fmt::Write as _};

/// The bytes as text, with `%FF` for each one that is not UTF-8.
///
/// Not U+FFFD: that would give binary ids the same text, and one would pass for a duplicate.
pub(crate) fn escaped(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes) {
        return text.into();
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            // Writing to a string does not fail.
            let _ = write!(text, "%{byte:02X}");
        }
    }
    text.into()
}

#[cfg(test)]
mod tests {
    use crate::envelope::{HeaderValue, Headers, ID, ReadContext, read};

    #[test]
    fn non_utf8_ids_are_percent_escaped() {
        let id = |bytes: &'static [u8]| {
            let headers = Headers::from([(ID.to_owned(), HeaderValue::Bytes(bytes.into()))]);
            read(&headers.into(), ReadContext::default()).id
        };
        assert_eq!([id(b"m\x80"), id(b"m\x81"), id(b"\xc3\xa9\xc3")], ["m%80", "m%81", "é%C3"]);
    }
}
