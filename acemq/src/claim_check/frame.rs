//! The claim-check frame, shared by all AceMQ libraries.
//!
//! `AC 01 00` precedes an inline payload, and `AC 01 01` a UTF-8 key. Any other body is unframed.

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::codec::framed::CLAIM_CHECK as MARK;

const INLINE: u8 = 0;
const STORED: u8 = 1;
/// The length of the prefix before the payload or key.
pub(super) const PREFIX: usize = 3;

/// A classified body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Frame<'a> {
    /// An unframed payload.
    Absent,
    /// The payload follows the prefix.
    Inline,
    /// The payload is stored under this key, which is untrusted input.
    Stored(&'a [u8]),
}

impl<'a> Frame<'a> {
    pub(super) fn of(body: &'a [u8]) -> Self {
        match body {
            [first, second, INLINE, ..] if [*first, *second] == MARK => Self::Inline,
            [first, second, STORED, key @ ..] if [*first, *second] == MARK => Self::Stored(key),
            _ => Self::Absent,
        }
    }
}

/// Frames an inline payload.
pub(super) fn inline(payload: &[u8]) -> Bytes {
    framed(INLINE, payload)
}

/// Frames the key of a stored payload.
pub(super) fn stored(key: &str) -> Bytes {
    framed(STORED, key.as_bytes())
}

fn framed(kind: u8, rest: &[u8]) -> Bytes {
    let mut body = BytesMut::with_capacity(PREFIX + rest.len());
    body.put_slice(&MARK);
    body.put_u8(kind);
    body.put_slice(rest);
    body.freeze()
}
