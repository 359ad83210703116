//! Converts a document's bytes to text.

use std::borrow::Cow;

use quick_xml::{events::Event, reader::Reader};

use super::Fault;
use crate::codec::{
    charset::{self, Charset},
    not_utf8,
};

/// Decodes a body by its byte order mark, its first character, the charset of its content type or
/// its XML declaration, in that order.
pub(super) fn decode<'a>(
    body: &'a [u8],
    content_type: Option<&str>,
) -> Result<Cow<'a, str>, Fault> {
    let label = match body {
        [b'<', 0, ..] | [0, b'<', ..] => Some("utf-16".to_owned()),
        _ => {
            // .NET's StringWriter declares utf-16 even if the string is then sent as UTF-8.
            let is_useful = |label: &String| match &**label {
                "utf-8" => false,
                label => !label.starts_with("utf-16") || body.contains(&0),
            };
            let of_type = content_type.and_then(charset::declared).map(str::to_ascii_lowercase);
            match of_type.filter(is_useful) {
                Some(label) => Some(label),
                None => match declared(body)?.filter(is_useful) {
                    Some(label) if Charset::named(&label).is_none() => {
                        return Err(Fault::new("unsupported encoding; use UTF-8"));
                    }
                    label => label,
                },
            }
        }
    };
    match charset::convert(body, label.as_deref()).map_err(Fault::new)? {
        Cow::Borrowed(bytes) => utf8(bytes),
        Cow::Owned(bytes) => String::from_utf8(bytes)
            .map(Cow::Owned)
            .map_err(|cause| Fault::new(not_utf8(cause.utf8_error()))),
    }
}

/// Returns the declared encoding in lower case.
fn declared(body: &[u8]) -> Result<Option<String>, Fault> {
    let body = body.trim_ascii_start();
    if !body.starts_with(b"<?xml") {
        return Ok(None);
    }
    let tag = utf8(body.split_inclusive(|&byte| byte == b'>').next().unwrap_or_default())?;
    let Ok(Event::Decl(declaration)) = Reader::from_str(&tag).read_event() else { return Ok(None) };
    let encoding =
        declaration.encoding().transpose().map_err(|error| Fault::new(error.to_string()))?;
    Ok(encoding.map(|name| name.to_ascii_lowercase()))
}

fn utf8(bytes: &[u8]) -> Result<Cow<'_, str>, Fault> {
    std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|cause| Fault::new(not_utf8(cause)))
}
