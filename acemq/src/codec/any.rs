//! Decoding by content type.

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::{Decode, Format, no_codec_reads};
use crate::error::Result;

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
/// Messages with another content type or an invalid body are parked.
#[derive(Clone, Copy, Debug, Default)]
pub struct AnyFormat;

impl<T: DeserializeOwned + Send> Decode<T> for AnyFormat {
    fn accepts(&self, content_type: Option<&str>) -> bool {
        Format::of(content_type).is_some()
    }

    async fn decode(&self, body: Bytes, content_type: Option<&str>) -> Result<T> {
        match Format::of(content_type) {
            Some(format) => format.read(&body),
            None => Err(no_codec_reads(content_type, "AnyFormat")),
        }
    }
}
