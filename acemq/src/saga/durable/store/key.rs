//! Instance keys and the fingerprint of a list of steps.

use sha2::{Digest as _, Sha256};

use crate::error::{Error, ErrorKind, Result};

/// The width of the key column.
const MAX_KEY_BYTES: usize = 255;
const MAX_NAME_BYTES: usize = 100;

/// `<saga>/<id>`: an instance's key in the store, and the correlation id of its messages.
pub(crate) fn of(saga: &str, id: &str) -> Result<String> {
    let invalid = |kind, reason: &str| {
        Err(Error::new(
            kind,
            format!("cannot use {id:?} as the id of an instance of saga \"{saga}\": {reason}"),
        ))
    };
    if id.is_empty() {
        return invalid(
            ErrorKind::Config,
            "it is empty; use a business key such as the order number",
        );
    }
    if id.contains('\0') {
        return invalid(ErrorKind::Encode, "it contains U+0000, which a text column cannot store");
    }
    let key = format!("{saga}/{id}");
    if key.len() > MAX_KEY_BYTES {
        let reason = format!(
            "the key with the saga name is {} bytes, above the limit of {MAX_KEY_BYTES}; use a \
             shorter id or a hash",
            key.len()
        );
        return invalid(ErrorKind::TooLarge, &reason);
    }
    Ok(key)
}

/// The instance id in `key`, if the key belongs to `saga`.
pub(crate) fn id_in<'k>(saga: &str, key: &'k str) -> Option<&'k str> {
    key.strip_prefix(saga)?.strip_prefix('/').filter(|id| !id.is_empty())
}

/// The instance id in `key`, or the whole key if it has another format.
pub(crate) fn id_or_key<'k>(saga: &str, key: &'k str) -> &'k str {
    id_in(saga, key).unwrap_or(key)
}

/// The reason why a saga's name cannot be part of a key, if any.
pub(crate) fn name_error(saga: &str) -> Option<String> {
    if saga.contains(['/', '\0']) {
        Some("the saga name must not contain a slash or U+0000".into())
    } else if saga.len() > MAX_NAME_BYTES {
        Some(format!("the saga name is {} bytes, above the limit of {MAX_NAME_BYTES}", saga.len()))
    } else {
        None
    }
}

/// What an instance stores of a step's definition.
#[derive(Clone, Copy)]
pub(crate) struct Outline<'n> {
    pub(crate) name: &'n str,
    /// Whether the step waits for a condition.
    pub(crate) waits: bool,
    pub(crate) is_pivot: bool,
}

/// The SHA-256 of the steps, in hexadecimal. It is stored with every instance.
pub(crate) fn fingerprint<'n>(steps: impl IntoIterator<Item = Outline<'n>>) -> String {
    let mut hash = Sha256::new();
    for Outline { name, waits, is_pivot } in steps {
        // These bits keep an instance from a worker that would misread a notification, or undo what
        // precedes the pivot.
        let kind = u64::from(waits) << 63 | u64::from(is_pivot) << 62;
        // The length prefix keeps `["a", "b"]` distinct from `["ab"]`.
        hash.update((name.len() as u64 | kind).to_be_bytes());
        hash.update(name);
    }
    hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saga_key_round_trips_and_rejects_invalid_ids() {
        let key = of("booking", "o/1").unwrap();
        assert_eq!(key, "booking/o/1");
        assert_eq!(id_in("booking", &key), Some("o/1"));
        assert_eq!(id_in("book", &key), None);
        assert_eq!(id_in("booking", "booking/"), None);
        assert_eq!(of("booking", "").unwrap_err().kind(), ErrorKind::Config);
        assert_eq!(of("booking", "a\0").unwrap_err().kind(), ErrorKind::Encode);
        assert_eq!(of("booking", &"i".repeat(248)).unwrap_err().kind(), ErrorKind::TooLarge);
        assert!(of("booking", &"i".repeat(247)).is_ok());
    }

    #[test]
    fn step_lists_have_distinct_fingerprints() {
        let lists: [&[&str]; 5] = [&["a", "b"], &["b", "a"], &["ab"], &["a"], &["a", "b", ""]];
        let print = |list: &[&str], (waits, is_pivot)| {
            fingerprint(list.iter().map(|name| Outline { name, waits, is_pivot }))
        };
        let kinds = [(false, false), (true, false), (false, true)];
        let prints: std::collections::BTreeSet<_> =
            lists.iter().flat_map(|list| kinds.map(|kind| print(list, kind))).collect();
        assert_eq!(prints.len(), kinds.len() * lists.len());
        assert!(prints.iter().all(|print| print.len() == 64));
    }
}
