//! Converts a document's bytes to text.

use std::borrow::Cow;

use quick_xml::{events::Event, reader::Reader};

use super::Fault;
use crate::codec::not_utf8;

/// Decodes a body by its byte order mark, its first character or its XML declaration.
pub(super) fn decode(body: &[u8]) -> Result<Cow<'_, str>, Fault> {
    match body {
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        [0xff, 0xfe, rest @ ..] | rest @ [b'<', 0, ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] | rest @ [0, b'<', ..] => utf16(rest, u16::from_be_bytes),
        _ => match declared(body)?.as_deref() {
            // .NET's StringWriter declares utf-16 even if the string is then sent as UTF-8.
            None | Some("utf-8" | "utf8" | "us-ascii" | "utf-16") => utf8(body),
            Some("iso-8859-1" | "latin1") => Ok(body.iter().copied().map(char::from).collect()),
            Some(name) if extends_ascii(name) && body.is_ascii() => utf8(body),
            Some(_) => Err(Fault::new("unsupported encoding; use UTF-8, UTF-16 or ISO-8859-1")),
        },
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
    let encoding = declaration.encoding().transpose().map_err(|it| Fault::new(it.to_string()))?;
    Ok(encoding.map(|name| name.to_ascii_lowercase()))
}

fn extends_ascii(encoding: &str) -> bool {
    encoding.starts_with("iso-8859-") || encoding.starts_with("windows-125")
}

fn utf8(bytes: &[u8]) -> Result<Cow<'_, str>, Fault> {
    std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|cause| Fault::new(not_utf8(cause)))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'_, str>, Fault> {
    let (pairs, odd) = bytes.as_chunks();
    match char::decode_utf16(pairs.iter().copied().map(unit)).collect() {
        Ok(text) if odd.is_empty() => Ok(Cow::Owned(text)),
        _ => Err(Fault::new("invalid UTF-16")),
    }
}
