//! Formatting a message body as text and JSON.
//!
//! `consume` prints a body as it arrived, so a gzip body from `--body-only` needs `gunzip`.

use std::fmt::Write as _;

use acemq::replay::BodyView;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytesize::ByteSize;
use pretty_hex::{HexConfig, config_hex};
use serde::{Serialize, Serializer, ser::SerializeMap as _};
use serde_json::value::RawValue;

/// The most bytes of a text body that are displayed.
const SHOWN: usize = 4096;
/// The same for a binary body.
const SHOWN_BYTES: usize = 256;

/// A body, classified by its content type.
///
/// In JSON it is one of three fields: `body` for unchanged JSON, `body_text` for text, or
/// `body_base64`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Body<'a> {
    content_type: Option<&'a str>,
    bytes: &'a [u8],
    columns: Option<usize>,
}

impl<'a> Body<'a> {
    pub(crate) fn new(content_type: Option<&'a str>, bytes: &'a [u8]) -> Self {
        Self { content_type, bytes, columns: None }
    }

    /// The same for a terminal of that width.
    pub(super) fn within(self, columns: Option<usize>) -> Self {
        Self { columns, ..self }
    }

    /// Whether it is JSON or other text, which a line break at its end does not damage.
    pub(super) fn is_text(&self) -> bool {
        matches!(BodyView::of(self.content_type, self.bytes), BodyView::Json(_) | BodyView::Text(_))
    }

    pub(crate) fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The type and size: `application/json, 12 B`.
    pub(crate) fn summary(&self) -> String {
        let content_type = self.content_type.unwrap_or("no content type");
        format!("{content_type}, {}", size(self.bytes.len()))
    }

    /// The truncated text, not yet escaped.
    pub(crate) fn shown(&self) -> String {
        match BodyView::of(self.content_type, self.bytes) {
            BodyView::Json(text) | BodyView::Text(text) => match text.floor_char_boundary(SHOWN) {
                cut if cut < text.len() => {
                    format!(
                        "{}\n… {} in total; --json prints all of it",
                        &text[..cut],
                        size(text.len())
                    )
                }
                _ => text.to_owned(),
            },
            _ => dump(self.bytes, self.columns),
        }
    }
}

/// The field of a JSON object.
impl Serialize for Body<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut field = serializer.serialize_map(Some(1))?;
        match BodyView::of(self.content_type, self.bytes) {
            BodyView::Json(text) => {
                let raw: &RawValue =
                    serde_json::from_str(text).map_err(serde::ser::Error::custom)?;
                field.serialize_entry("body", raw)?;
            }
            BodyView::Text(text) => field.serialize_entry("body_text", text)?,
            _ => field.serialize_entry("body_base64", &BASE64_STANDARD.encode(self.bytes))?,
        }
        field.end()
    }
}

/// A hex dump with an ASCII column.
fn dump(bytes: &[u8], columns: Option<usize>) -> String {
    // A line has four columns for each byte, and ten for its offset and gaps.
    let width = match columns {
        None | Some(74..) => 16,
        Some(42..74) => 8,
        Some(_) => 4,
    };
    let shown = &bytes[..bytes.len().min(SHOWN_BYTES)];
    let layout = HexConfig { title: false, width, group: 0, ..HexConfig::default() };
    let mut dump = config_hex(&shown, layout) + "\n";
    if bytes.len() > shown.len() {
        _ = writeln!(dump, "… {} in total; --json prints all of it", size(bytes.len()));
    }
    dump
}

/// Formats a size with a binary unit.
pub(crate) fn size(bytes: usize) -> String {
    ByteSize(bytes as u64).to_string()
}
