//! An input or output of a saga, which the journal nests as a JSON string.

use std::{
    fmt,
    ops::Deref,
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::Error as _};
use serde_json::value::{RawValue, to_raw_value};

/// JSON text. Each step copies the journal and writes it whole, so the copies share this text, and it
/// is escaped only once.
#[derive(Clone, Default)]
pub(crate) struct NestedJson(Arc<Shared>);

#[derive(Default)]
struct Shared {
    text: String,
    /// The text as a JSON string, from its first write.
    escaped: OnceLock<Box<RawValue>>,
}

impl From<String> for NestedJson {
    fn from(text: String) -> Self {
        Self(Arc::new(Shared { text, escaped: OnceLock::new() }))
    }
}

impl From<NestedJson> for String {
    fn from(json: NestedJson) -> Self {
        Arc::try_unwrap(json.0).map_or_else(|shared| shared.text.clone(), |own| own.text)
    }
}

impl Deref for NestedJson {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0.text
    }
}

impl PartialEq for NestedJson {
    fn eq(&self, other: &Self) -> bool {
        self.0.text == other.0.text
    }
}

impl fmt::Debug for NestedJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.text.fmt(f)
    }
}

impl Serialize for NestedJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Shared { text, escaped } = &*self.0;
        if escaped.get().is_none() {
            let _ = escaped.set(to_raw_value(text).map_err(S::Error::custom)?);
        }
        escaped.get().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for NestedJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn nested_json_is_written_like_a_string_every_time(text in "(?s).*") {
            let plain = serde_json::to_string(&text).unwrap();
            let nested = NestedJson::from(text);
            for _ in 0..2 {
                prop_assert_eq!(&serde_json::to_string(&nested).unwrap(), &plain);
            }
            prop_assert_eq!(serde_json::from_str::<NestedJson>(&plain).unwrap(), nested);
        }
    }
}
