//! A message's body and headers as text, for pages.
//!
//! Gzip is decompressed, and Avro is shown as JSON if a database has its registry. Encrypted and
//! claim-check bodies are shown as bytes.

use std::{borrow::Cow, io::Read as _};

use acemq::{
    Headers,
    claim_check::ClaimCheck,
    codec::AvroReader,
    encryption::Encrypted,
    replay::{BodyView, QueuedMessage},
};
use flate2::read::MultiGzDecoder;
use serde_json::Value;

use crate::{
    avro::{self, AvroText},
    input,
    output::{escape, header_value},
};

/// The most bytes of text that are shown, edited or decompressed.
pub(super) const LARGEST: usize = 256 * 1024;
/// Deeper levels of JSON are not indented further, which bounds the output.
const DEEPEST: usize = 16;

/// A body without its compression and claim-check frame.
pub(super) struct Decoded<'a> {
    pub(super) bytes: Cow<'a, [u8]>,
    /// Names the compression or frame that was stripped, or the decoding error.
    pub(super) note: Option<String>,
    content_type: Option<&'a str>,
    /// Whether a consumer expects a frame or encryption that an edit would remove.
    is_framed: bool,
}

pub(super) fn decode(message: &QueuedMessage) -> Decoded<'_> {
    decode_body(message.content_type(), message.body())
}

pub(super) fn decode_body<'a>(content_type: Option<&'a str>, body: &'a [u8]) -> Decoded<'a> {
    let inline = ClaimCheck::inline_payload_of(body);
    let body = inline.unwrap_or(body);
    let is_avro = avro::is_registered(content_type);
    let opaque = if let Some(key) = ClaimCheck::key_of(body) {
        Some(format!("claim check: the payload is stored under the key {key}"))
    } else if let Some(key) = Encrypted::key_id_of(body) {
        Some(format!("encrypted with the key {key}"))
    } else {
        AvroReader::schema_id_of(body)
            .filter(|_| is_avro)
            .map(|id| format!("Avro, schema {}", id.get()))
    };
    let is_framed = inline.is_some() || opaque.is_some() || is_avro;
    let (bytes, note) = match gunzip(body) {
        Some(bytes) => (bytes.into(), Some("decompressed from gzip".to_owned())),
        None => (body.into(), opaque.or_else(|| inline.map(|_| "inline claim check".to_owned()))),
    };
    Decoded { bytes, note, content_type, is_framed }
}

impl Decoded<'_> {
    /// Replaces an Avro body with its JSON, or notes why there is none.
    pub(super) fn with_avro(mut self, avro: Option<AvroText>) -> Self {
        let outcome = match avro {
            None => return self,
            Some(Ok(json)) => {
                (self.bytes, self.content_type) = (json.into_bytes().into(), Some(input::JSON));
                "shown as JSON".to_owned()
            }
            Some(Err(why)) => format!("not decoded: {why}"),
        };
        self.note =
            Some(self.note.map_or_else(|| outcome.clone(), |note| format!("{note}; {outcome}")));
        self
    }

    fn text(&self) -> Option<&str> {
        match BodyView::of(self.content_type, &self.bytes) {
            BodyView::Json(text) | BodyView::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The text, with JSON indented unless it would then be too large to show.
    pub(super) fn formatted(&self) -> Option<Cow<'_, str>> {
        if let BodyView::Json(json) = BodyView::of(self.content_type, &self.bytes)
            && json.len() <= LARGEST
            && let Some(text) = Some(indented(json)).filter(|text| text.len() <= LARGEST)
        {
            return Some(text.into());
        }
        self.text().map(Cow::from)
    }

    /// The text for an editor, or why it would not survive a browser's text field unchanged.
    pub(super) fn editable(&self) -> Result<Cow<'_, str>, &'static str> {
        if self.is_framed {
            return Err("it is encrypted, a claim check or Avro");
        }
        let text = self.formatted().ok_or("it is not UTF-8 text with a textual content type")?;
        let line_breaks = text.matches("\r\n").count();
        if line_breaks > 0 && line_breaks != text.matches('\n').count() {
            return Err("it mixes two kinds of line break");
        }
        if escape::lines(&text) != text.replace("\r\n", "\n") {
            return Err("it has control characters");
        }
        Ok(text)
    }
}

fn gunzip(body: &[u8]) -> Option<Vec<u8>> {
    if !body.starts_with(&[0x1f, 0x8b]) {
        return None;
    }
    let mut bytes = Vec::new();
    MultiGzDecoder::new(body).take(LARGEST as u64 + 1).read_to_end(&mut bytes).ok()?;
    (bytes.len() <= LARGEST).then_some(bytes)
}

/// Indents valid JSON. Parsing it would round large numbers, reorder keys and drop duplicates.
pub(super) fn indented(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut previous = ' ';
    for c in json.chars() {
        if is_in_string {
            is_in_string = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
        } else if c.is_ascii_whitespace() {
            continue;
        } else {
            let opened = matches!(previous, '{' | '[');
            let closes = matches!(c, '}' | ']');
            depth = (depth + usize::from(opened)).saturating_sub(usize::from(closes));
            if previous == ',' || opened != closes {
                text.push('\n');
                text.push_str(&"  ".repeat(depth.min(DEEPEST)));
            } else if previous == ':' {
                text.push(' ');
            }
            (is_in_string, previous) = (c == '"', c);
        }
        text.push(c);
    }
    text
}

pub(super) fn header_texts(headers: &Headers) -> impl Iterator<Item = (&str, String)> {
    headers.iter().map(|(name, value)| match header_value(value) {
        Value::String(text) => (name.as_str(), text),
        value => (name.as_str(), value.to_string()),
    })
}

/// At most the first `bytes` bytes.
pub(super) fn cut(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::GzEncoder};

    use super::{LARGEST, gunzip, indented};

    #[test]
    fn indenting_changes_only_the_space_between_tokens() {
        let json = r#" {"z":12345678901234567890123.0,"a":[ ],"s":"a, \"{\\" ,"l":[1,{}]}"#;
        let expected = "{\n  \"z\": 12345678901234567890123.0,\n  \"a\": [],\n  \
                        \"s\": \"a, \\\"{\\\\\",\n  \"l\": [\n    1,\n    {}\n  ]\n}";
        assert_eq!(indented(json), expected);
    }

    #[test]
    fn decompression_is_bounded() {
        let unpacked = |size| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&vec![b'a'; size]).unwrap();
            gunzip(&encoder.finish().unwrap()).map(|bytes| bytes.len())
        };
        assert_eq!(unpacked(LARGEST), Some(LARGEST));
        assert_eq!(unpacked(LARGEST + 1), None);
    }
}
