//! Telling a duplicate from another message with the same id.

use std::fmt;

use crate::{error::Result, util::sha256_hex};

/// Distinguishes a tag from a fencing token, with which it shares a column.
const PREFIX: &str = "type:";
/// What the prefix leaves of that column's 64 characters.
const MAX_TYPE: usize = 64 - PREFIX.len();

/// An idempotency key, and a tag of the message's type that a store keeps with the confirmation.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TypedKey {
    key: String,
    tag: Option<String>,
}

/// A key that was confirmed for another message type.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collision {
    confirmed: String,
    arrived: String,
}

/// The result of claiming a [`TypedKey`].
#[doc(hidden)]
pub type TypedClaim<T> = Result<Result<T, Collision>>;

impl TypedKey {
    /// A key that collides with nothing.
    pub fn untyped(key: impl Into<String>) -> Self {
        Self { key: key.into(), tag: None }
    }

    pub(crate) fn new(key: String, message_type: &str) -> Self {
        let is_plain = message_type.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        let tag = match is_plain && message_type.len() <= MAX_TYPE {
            true => format!("{PREFIX}{message_type}"),
            false => format!("{PREFIX}{:.MAX_TYPE$}", sha256_hex(message_type.as_bytes())),
        };
        Self { key, tag: Some(tag) }
    }

    /// The key itself.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// At most 64 ASCII characters.
    #[must_use]
    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    /// Compares the type with the tag of this key's confirmation. Older versions and other libraries
    /// write no tag, so their confirmations match every type.
    ///
    /// # Errors
    /// If both types are known, and differ.
    pub fn check(&self, confirmed: Option<&str>) -> Result<(), Collision> {
        match [confirmed, self.tag()].map(|tag| tag?.strip_prefix(PREFIX)) {
            [Some(confirmed), Some(arrived)] if confirmed != arrived => {
                Err(Collision { confirmed: confirmed.to_owned(), arrived: arrived.to_owned() })
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Collision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "its type is {:?}, but a message of type {:?} has already used its id; publish it again \
             with an id of its own",
            self.arrived, self.confirmed
        )
    }
}
