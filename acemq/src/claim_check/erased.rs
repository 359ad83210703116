//! Type erasure for [`ClaimCheckStore`].

use std::{fmt, sync::Arc};

use bytes::Bytes;

use super::ClaimCheckStore;
use crate::{error::Result, util::erased_trait};

erased_trait! {
    trait ErasedClaimCheckStore for ClaimCheckStore {
        async fn put(&self, payload: Bytes) -> Result<String>;
        async fn get(&self, key: &'a str) -> Result<Bytes>;
        async fn delete(&self, key: &'a str) -> Result<()>;
    }
}

/// A claim-check store chosen at run time, or shared by several codecs. Cheap to clone.
///
/// ```
/// use acemq::{
///     Json,
///     claim_check::{ClaimCheck, FileClaimCheckStore, MemoryClaimCheckStore, SharedClaimCheckStore},
/// };
///
/// let directory: Option<&str> = None; // from the settings, say
/// let store = match directory {
///     Some(directory) => SharedClaimCheckStore::new(FileClaimCheckStore::new(directory)),
///     None => SharedClaimCheckStore::new(MemoryClaimCheckStore::new()),
/// };
/// let codec = ClaimCheck::new(Json, store.clone());
/// # drop(codec);
/// ```
#[derive(Clone)]
pub struct SharedClaimCheckStore(Arc<dyn ErasedClaimCheckStore>);

impl SharedClaimCheckStore {
    /// Wraps a store.
    pub fn new(store: impl ClaimCheckStore) -> Self {
        Self(Arc::new(store))
    }
}

impl fmt::Debug for SharedClaimCheckStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedClaimCheckStore")
    }
}

impl ClaimCheckStore for SharedClaimCheckStore {
    async fn put(&self, payload: Bytes) -> Result<String> {
        self.0.put(payload).await
    }

    async fn get(&self, key: &str) -> Result<Bytes> {
        self.0.get(key).await
    }

    async fn delete(&self, key: &str) -> Result<()> {
        self.0.delete(key).await
    }
}
