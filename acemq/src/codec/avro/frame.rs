//! Avro content types and the schema ID prefix.

use bytes::Bytes;

use super::super::{framed, has_suffix, is_type};
use crate::{
    error::{Error, ErrorKind, Result},
    util::counted,
};

pub(super) const FIXED: &str = "avro/binary";
pub(super) const REGISTERED: &str = "application/vnd.acemq.avro";

/// The first byte of a registered body. A 4-byte big-endian schema ID follows.
const MAGIC: u8 = 0;
pub(super) const FRAME: usize = 5;

/// Whether this content type denotes a bare datum.
pub(super) fn is_fixed(content_type: &str) -> bool {
    let avro = content_type.trim_start().get(..5);
    avro.is_some_and(|start| start.eq_ignore_ascii_case("avro/"))
        || is_type(content_type, "application/avro")
        || has_suffix(content_type, "+avro")
}

/// Whether this content type denotes a datum with a schema ID prefix.
pub(super) fn is_registered(content_type: &str) -> bool {
    is_type(content_type, REGISTERED)
}

pub(super) fn of_schema(id: u32) -> [u8; FRAME] {
    let [a, b, c, d] = id.to_be_bytes();
    [MAGIC, a, b, c, d]
}

/// Reads the schema ID prefix.
pub(super) fn schema_id(body: &[u8]) -> Option<u32> {
    match body.first_chunk()? {
        [MAGIC, a, b, c, d] => Some(u32::from_be_bytes([*a, *b, *c, *d])),
        _ => None,
    }
}

/// Splits a body into its schema ID and datum.
///
/// # Errors
/// [`ErrorKind::Decode`] if the body has no schema ID prefix.
pub(super) fn split(body: &Bytes) -> Result<(u32, Bytes)> {
    match schema_id(body) {
        Some(id) => Ok((id, body.slice(FRAME..))),
        None => {
            let fault = match (framed::hint(body), body.first()) {
                (Some(hint), _) => hint.to_owned(),
                (None, first) => format!(
                    "expected a zero byte and a 4-byte schema ID, found {}{}",
                    counted(body.len(), "byte"),
                    first.map(|first| format!(" starting with {first}")).unwrap_or_default()
                ),
            };
            let text = format!("cannot read a registered Avro body: {fault}");
            Err(framed::mismatch_if_hinted(Error::new(ErrorKind::Decode, text)))
        }
    }
}

/// Rejects a registered body, which a fixed-schema codec would misread.
///
/// # Errors
/// [`ErrorKind::Decode`] if the content type is the registered one, or is not an Avro type and the
/// body seems to have a schema ID prefix.
pub(super) fn check_fixed(body: &Bytes, content_type: Option<&str>) -> Result<()> {
    let fault = match content_type {
        Some(content_type) if is_fixed(content_type) => return Ok(()),
        Some(content_type) if is_registered(content_type) => "content type",
        _ if body.len() >= FRAME && body[0] == MAGIC => "first byte",
        _ => return Ok(()),
    };
    Err(Error::new(
        ErrorKind::Decode,
        format!(
            "cannot read an Avro body with a fixed schema: its {fault} indicates a registry \
             schema; use `Avro::registered` or `AvroReader`"
        ),
    ))
}
