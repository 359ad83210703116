//! The frame around an encrypted body.
//!
//! ```text
//! AE 01 | length of the key id, 1 byte | key id, UTF-8 | nonce, 12 bytes | ciphertext | tag, 16 bytes
//! ```
//!
//! The bytes before the nonce are authenticated as associated data.

use aws_lc_rs::aead::NONCE_LEN;

use super::keyring::TAG_LEN;
use crate::{
    codec::framed::{self, ENCRYPTED},
    error::{Error, ErrorKind, Result},
};

const MAGIC: u8 = ENCRYPTED[0];
const VERSION: u8 = ENCRYPTED[1];
/// The length of the magic byte, the version and the key ID length.
const PREFIX: usize = 3;

/// A parsed frame.
#[derive(Debug)]
pub(super) struct Frame<'a> {
    pub(super) key_id: &'a str,
    /// The associated data.
    pub(super) head: &'a [u8],
    pub(super) nonce: [u8; NONCE_LEN],
    /// The offset of the ciphertext, which ends with the tag.
    pub(super) sealed_from: usize,
}

/// Returns the bytes before the nonce. The keyring has validated `key_id`.
pub(super) fn head(key_id: &str) -> Vec<u8> {
    let mut head = Vec::with_capacity(PREFIX + key_id.len());
    // An id is at most 255 bytes long.
    head.extend([MAGIC, VERSION, u8::try_from(key_id.len()).unwrap_or(u8::MAX)]);
    head.extend_from_slice(key_id.as_bytes());
    head
}

pub(super) fn read(body: &[u8]) -> Result<Frame<'_>> {
    let (key_id, id_end) = read_key_id(body)?;
    let sealed_from = id_end + NONCE_LEN;
    let nonce = body.get(id_end..sealed_from).and_then(|nonce| nonce.try_into().ok());
    match nonce {
        Some(nonce) if body.len() >= sealed_from + TAG_LEN => {
            Ok(Frame { key_id, head: &body[..id_end], nonce, sealed_from })
        }
        _ => Err(refused("the frame is truncated before its tag")),
    }
}

/// Returns the key ID and the offset after it.
pub(super) fn read_key_id(body: &[u8]) -> Result<(&str, usize)> {
    let [magic, version, length, ..] = *body else {
        return Err(refused("too short for an encrypted frame"));
    };
    if magic != MAGIC {
        let why = framed::hint(body)
            .unwrap_or("not an encrypted frame; check that the publisher encrypts");
        return Err(framed::mismatch_if_hinted(refused(why)));
    }
    if version != VERSION {
        return Err(refused(&format!(
            "unsupported frame version {version}, expected version {VERSION}; update acemq"
        )));
    }
    if length == 0 {
        return Err(refused("the key ID is empty"));
    }
    let end = PREFIX + usize::from(length);
    let id =
        body.get(PREFIX..end).ok_or_else(|| refused("the frame is truncated in its key ID"))?;
    let id = std::str::from_utf8(id).map_err(|_| refused("the key ID is not valid UTF-8"))?;
    Ok((id, end))
}

pub(super) fn refused(what: &str) -> Error {
    Error::new(ErrorKind::Decode, format!("cannot decrypt the body: {what}"))
}
