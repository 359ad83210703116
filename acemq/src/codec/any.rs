//! Decoding by content type.

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::{Decode, Format, framed, json::is_loose_label, no_codec_reads};
use crate::error::{Error, Result};

/// Decodes a message in the format named by its content type. This is the default consumer codec.
///
/// | content type | decoded as |
/// |---|---|
/// | none, or any that [`Json`](crate::Json) accepts | JSON |
/// | `application/xml`, `text/xml`, `…+xml` | XML (feature `xml`) |
/// | `application/yaml`, `application/x-yaml`, `text/yaml`, `text/x-yaml`, `…+yaml` | YAML (feature `yaml`) |
/// | `application/toml`, `text/toml`, `…+toml` | TOML (feature `toml`) |
/// | `text/plain` | a `String`, number, boolean, unit variant, or a newtype of these |
/// | `application/octet-stream` | a `Vec<u8>` or another type that deserializes from bytes |
///
/// Messages with another content type or an invalid body are parked. For JSON with one of the last
/// two labels, use [`LenientJson`](super::LenientJson).
#[derive(Clone, Copy, Debug, Default)]
pub struct AnyFormat;

impl<T: DeserializeOwned + Send> Decode<T> for AnyFormat {
    fn accepts(&self, content_type: Option<&str>) -> bool {
        Format::of(content_type).is_some()
    }

    fn decompression_limit(&self, content_type: Option<&str>) -> Option<usize> {
        Format::of(content_type)?.limit()
    }

    async fn decode(&self, body: Bytes, content_type: Option<&str>) -> Result<T> {
        match Format::of(content_type) {
            Some(format) => {
                format.read(&body, content_type).map_err(|error| advise(error, &body, content_type))
            }
            None => Err(no_codec_reads(content_type, "AnyFormat")),
        }
    }
}

fn advise(error: Error, body: &[u8], content_type: Option<&str>) -> Error {
    if content_type.is_some_and(is_loose_label)
        && matches!(body.trim_ascii_start(), [b'{' | b'[', ..])
    {
        return Error::new(
            error.kind(),
            format!("{error}; if it is JSON, use the codec `LenientJson`"),
        );
    }
    if content_type.is_none()
        && !body.trim_ascii_start().starts_with(b"{")
        && framed::hint(body).is_none()
    {
        return error.with_advice(
            "it has no content type, so it was read as JSON; for text or bytes, use the codec \
             `RawBytes::any()`, or publish with a content type",
        );
    }
    error
}
