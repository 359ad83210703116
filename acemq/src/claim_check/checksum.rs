//! Keys that carry a checksum of their payload.
//!
//! The frame and the stored bytes are shared with the other AceMQ libraries, so only the key has
//! room for one. A key is a version 8 (custom) UUID: 8 random bytes, then the first 8 bytes of the
//! SHA-256 of those and the payload, apart from the version and variant bits. Keys without a
//! checksum, such as the other libraries' version 4 UUIDs, are not verified.

use sha2::{Digest as _, Sha256};
use uuid::{Builder, Uuid, Variant, Version};

use crate::error::{Error, ErrorKind, Result};

/// Returns a fresh key for a payload.
pub(super) fn new_key(payload: &[u8]) -> String {
    let random = Builder::from_custom_bytes(Uuid::new_v4().into_bytes()).into_uuid();
    with_checksum(random, payload).to_string()
}

/// Checks a payload against the checksum in its key, if the key has one.
pub(super) fn verify(action: &str, key: &str, payload: &[u8]) -> Result<()> {
    if let Ok(id) = Uuid::try_parse(key)
        && (id.get_version(), id.get_variant()) == (Some(Version::Custom), Variant::RFC4122)
        && with_checksum(id, payload) != id
    {
        return Err(Error::new(
            ErrorKind::Decode,
            format!(
                "cannot {action}: checksum mismatch, the payload was truncated or modified; \
                 restore it and replay the message"
            ),
        ));
    }
    Ok(())
}

fn with_checksum(id: Uuid, payload: &[u8]) -> Uuid {
    let mut bytes = id.into_bytes();
    let digest = Sha256::new().chain_update(&bytes[..8]).chain_update(payload).finalize();
    bytes[8..].copy_from_slice(&digest[..8]);
    Builder::from_custom_bytes(bytes).into_uuid()
}
