//! Converting text bodies to UTF-8.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Charset {
    /// encoding_rs follows browsers, which read this label as windows-1252.
    Latin1,
    /// With an unknown byte order.
    Utf16,
    Other(&'static Encoding),
}

impl Charset {
    /// Knows the WHATWG labels and Python's spellings of the common ones.
    pub(super) fn named(label: &str) -> Option<Self> {
        Some(match &*label.to_ascii_lowercase().replace(['-', '_'], "") {
            "utf8" | "utf8sig" | "ascii" | "usascii" => Self::Other(UTF_8),
            "latin1" | "iso88591" => Self::Latin1,
            "utf16" => Self::Utf16,
            "utf16le" => Self::Other(UTF_16LE),
            "utf16be" => Self::Other(UTF_16BE),
            _ => Self::Other(Encoding::for_label_no_replacement(label.as_bytes())?),
        })
    }

    fn is_utf16(self) -> bool {
        [Self::Utf16, Self::Other(UTF_16LE), Self::Other(UTF_16BE)].contains(&self)
    }
}

/// The `charset` parameter of a content type.
pub(super) fn declared(content_type: &str) -> Option<&str> {
    content_type.split(';').skip(1).find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        name.trim().eq_ignore_ascii_case("charset").then(|| value.trim().trim_matches('"'))
    })
}

/// Like [`text`], for formats with ASCII syntax. In real UTF-16 that has zero bytes, so a body
/// without them is mislabelled, as .NET does.
pub(super) fn document<'a>(
    body: &'a [u8],
    content_type: Option<&str>,
) -> Result<Cow<'a, [u8]>, String> {
    let is_mislabelled =
        |label: &&str| Charset::named(label).is_some_and(Charset::is_utf16) && !body.contains(&0);
    convert(body, foreign(content_type).filter(|label| !is_mislabelled(label)))
}

/// Converts a body by its byte order mark, which is removed, or else by its declared charset.
/// UTF-8 is passed through without validation.
pub(super) fn text<'a>(
    body: &'a [u8],
    content_type: Option<&str>,
) -> Result<Cow<'a, [u8]>, String> {
    convert(body, foreign(content_type))
}

fn foreign(content_type: Option<&str>) -> Option<&str> {
    let label =
        declared(content_type.filter(|content_type| content_type.as_bytes().contains(&b';'))?)?;
    (!label.eq_ignore_ascii_case("utf-8")).then_some(label)
}

pub(super) fn convert<'a>(body: &'a [u8], label: Option<&str>) -> Result<Cow<'a, [u8]>, String> {
    let label = match (body, label) {
        ([0xef, 0xbb, 0xbf, rest @ ..], _) => return Ok(rest.into()),
        ([0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..], _) => return Err(unsupported("UTF-32")),
        ([0xff, 0xfe, rest @ ..], _) => return transcode(rest, UTF_16LE),
        ([0xfe, 0xff, rest @ ..], _) => return transcode(rest, UTF_16BE),
        (_, None) => return Ok(body.into()),
        (_, Some(label)) => label,
    };
    // Single-byte text is almost never valid UTF-8 by chance, whereas wrong labels are common.
    let is_utf8 = str::from_utf8(body).is_ok();
    match Charset::named(label) {
        Some(Charset::Latin1) if is_utf8 => Ok(body.into()),
        Some(Charset::Latin1) => {
            Ok(encoding_rs::mem::decode_latin1(body).into_owned().into_bytes().into())
        }
        Some(Charset::Utf16) if body.first() == Some(&0) => transcode(body, UTF_16BE),
        Some(Charset::Utf16) => transcode(body, UTF_16LE),
        Some(Charset::Other(encoding)) if is_utf8 && encoding.is_single_byte() => Ok(body.into()),
        Some(Charset::Other(encoding)) => transcode(body, encoding),
        None if is_utf8 && !body.contains(&0) => Ok(body.into()),
        None => Err(unsupported(label)),
    }
}

fn transcode<'a>(body: &'a [u8], encoding: &'static Encoding) -> Result<Cow<'a, [u8]>, String> {
    match encoding.decode_without_bom_handling_and_without_replacement(body) {
        Some(Cow::Borrowed(text)) => Ok(text.as_bytes().into()),
        Some(Cow::Owned(text)) => Ok(text.into_bytes().into()),
        None => Err(format!("invalid {}", encoding.name())),
    }
}

fn unsupported(label: &str) -> String {
    format!("the charset '{}' is not supported; use UTF-8", label.escape_debug())
}
