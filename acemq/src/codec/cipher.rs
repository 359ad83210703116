//! Access to a codec's keys, so that a reply is as confidential as its request.

use bytes::Bytes;

use crate::error::Result;

/// A keyring, apart from the format and payload type of its codec.
pub trait Cipher: Send + Sync {
    /// Encrypts `reply` with the key that the body of its `request` names, because the caller is
    /// known to have that one. A stored claim check names none, and gets the current key.
    ///
    /// # Errors
    /// If the random number generator fails, or the reply is too large.
    fn encrypt_reply(&self, request: &[u8], reply: &[u8]) -> Result<Bytes>;

    /// Decrypts a body.
    ///
    /// # Errors
    /// If the key is unknown or the body was modified.
    fn decrypt(&self, body: &[u8]) -> Result<Bytes>;
}
