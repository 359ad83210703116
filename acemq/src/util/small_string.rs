//! A small string for ids, message types and routing keys.

use std::{fmt, ops::Deref, sync::Arc};

use arrayvec::ArrayString;
use uuid::Uuid;

/// The inline capacity in bytes. A UUID needs 36; `smol_str` and `compact_str` inline only 23 and
/// 24.
const INLINE: usize = 40;

/// An immutable string. Cloning never allocates, and neither does creating a short one.
#[derive(Clone)]
pub(crate) enum SmallString {
    Inline(ArrayString<INLINE>),
    Shared(Arc<str>),
}

impl SmallString {
    /// Returns a random hyphenated UUID.
    pub(crate) fn random_id() -> Self {
        Self::from(&*Uuid::new_v4().hyphenated().encode_lower(&mut Uuid::encode_buffer()))
    }

    pub(crate) fn as_str(&self) -> &str {
        match self {
            Self::Inline(text) => text,
            Self::Shared(text) => text,
        }
    }
}

impl Default for SmallString {
    fn default() -> Self {
        Self::Inline(ArrayString::new())
    }
}

impl Deref for SmallString {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl From<&str> for SmallString {
    fn from(text: &str) -> Self {
        ArrayString::from(text).map_or_else(|_| Self::Shared(text.into()), Self::Inline)
    }
}

impl From<String> for SmallString {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<SmallString> for String {
    fn from(text: SmallString) -> Self {
        text.as_str().to_owned()
    }
}

impl AsRef<str> for SmallString {
    fn as_ref(&self) -> &str {
        self
    }
}

impl<T: AsRef<str> + ?Sized> PartialEq<T> for SmallString {
    fn eq(&self, other: &T) -> bool {
        self.as_str() == other.as_ref()
    }
}

impl Eq for SmallString {}

impl fmt::Debug for SmallString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for SmallString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn small_string_round_trips_any_length() {
        for length in 0..2 * INLINE {
            let text = "a".repeat(length) + "é";
            assert_eq!(SmallString::from(&*text).as_str(), text);
        }
    }

    #[test]
    fn random_id_is_inline_uuid() {
        let id = SmallString::random_id();
        assert_eq!(id, Uuid::try_parse(&id).unwrap().to_string());
        assert_matches!(id, SmallString::Inline(_));
    }
}
