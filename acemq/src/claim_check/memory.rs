//! The in-memory store.

use std::{collections::HashMap, fmt, sync::Arc};

use bytes::Bytes;

use super::{ClaimCheckStore, checksum, key};
use crate::{
    error::{Error, ErrorKind, Result},
    util::sync::Mutex,
};

/// Stores payloads in memory, for tests. They are visible only to this process and kept until
/// deleted or the process exits. Cheap to clone; clones share their contents.
///
/// ```
/// use acemq::{ErrorKind, claim_check::{ClaimCheckStore as _, MemoryClaimCheckStore}};
/// use bytes::Bytes;
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> acemq::Result<()> {
/// let store = MemoryClaimCheckStore::new();
/// let key = store.put(Bytes::from_static(b"a scan")).await?;
/// assert_eq!(store.get(&key).await?, "a scan");
/// store.delete(&key).await?;
/// assert_eq!(store.get(&key).await.unwrap_err().kind(), ErrorKind::NotFound);
/// # Ok(()) }
/// ```
#[derive(Clone, Default)]
pub struct MemoryClaimCheckStore {
    objects: Arc<Mutex<HashMap<String, Bytes>>>,
}

impl MemoryClaimCheckStore {
    /// Creates an empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of payloads.
    #[must_use]
    pub fn len(&self) -> usize {
        self.objects.lock().len()
    }

    /// Returns whether the store is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.objects.lock().is_empty()
    }
}

impl fmt::Debug for MemoryClaimCheckStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryClaimCheckStore").field("len", &self.len()).finish()
    }
}

impl ClaimCheckStore for MemoryClaimCheckStore {
    async fn put(&self, payload: Bytes) -> Result<String> {
        // `get` need not verify the checksum: `Bytes` is immutable.
        let key = checksum::new_key(&payload);
        self.objects.lock().insert(key.clone(), payload);
        Ok(key)
    }

    async fn get(&self, key: &str) -> Result<Bytes> {
        key::check(key)?;
        self.objects.lock().get(key).cloned().ok_or_else(|| {
            Error::new(
                ErrorKind::NotFound,
                format!("cannot get {key:?} from the in-memory store: not found"),
            )
        })
    }

    async fn delete(&self, key: &str) -> Result<()> {
        key::check(key)?;
        self.objects.lock().remove(key);
        Ok(())
    }
}
