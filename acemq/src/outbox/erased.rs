//! Type erasure for [`OutboxStore`].

use std::{fmt, sync::Arc, time::Duration};

use super::{
    sample::OutboxSample,
    store::{ClaimRequest, ClaimedRecord, FailedRecord, OutboxSignal, RecordClaim, RelayLock},
    traits::{Discard, OutboxCounts, OutboxStore, StuckRecord},
};
use crate::{error::Result, util::erased_trait};

erased_trait! {
    pub(crate) trait ErasedOutboxStore for OutboxStore {
        async fn claim_batch(&self, size: usize, lease: Duration) -> Result<Vec<ClaimedRecord>>;
        async fn claim(&self, request: ClaimRequest) -> Result<Vec<ClaimedRecord>>;
        async fn lead(&self, wait: Duration) -> Result<Option<RelayLock>>;
        async fn listen(&self) -> ();
        async fn mark_published(&self, claims: &'a [RecordClaim]) -> Result<()>;
        async fn mark_failed(&self, failures: &'a [FailedRecord]) -> Result<()>;
        async fn give_back(&self, claims: &'a [RecordClaim]) -> Result<()>;
        async fn renew(&self, claims: &'a [RecordClaim], lease: Duration) -> Result<()>;
        async fn pending_count(&self) -> Result<u64>;
        async fn counts(&self) -> Result<OutboxCounts>;
        async fn sample(&self, limit: u64) -> Result<OutboxSample>;
        async fn stuck(&self, limit: usize) -> Result<Vec<StuckRecord>>;
        async fn retry(&self, id: &'a str) -> Result<bool>;
        async fn retry_all(&self) -> Result<u64>;
        async fn discard(&self, id: &'a str) -> Result<Discard>;
        async fn purge_published(&self, older_than: Duration) -> Result<u64>;
        async fn other_relays(&self) -> Result<Vec<String>>;
        fn signal(&self) -> Option<OutboxSignal>;
    }
}

/// An outbox store chosen at run time, or shared by several relays. Cheap to clone.
#[derive(Clone)]
pub struct SharedOutboxStore(pub(crate) Arc<dyn ErasedOutboxStore>);

impl SharedOutboxStore {
    /// Wraps a store.
    pub fn new(store: impl OutboxStore) -> Self {
        Self(Arc::new(store))
    }
}

impl fmt::Debug for SharedOutboxStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedOutboxStore")
    }
}

impl OutboxStore for SharedOutboxStore {
    async fn claim_batch(&self, size: usize, lease: Duration) -> Result<Vec<ClaimedRecord>> {
        self.0.claim_batch(size, lease).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<ClaimedRecord>> {
        self.0.claim(request).await
    }

    async fn lead(&self, wait: Duration) -> Result<Option<RelayLock>> {
        self.0.lead(wait).await
    }

    async fn listen(&self) {
        self.0.listen().await;
    }

    async fn mark_published(&self, claims: &[RecordClaim]) -> Result<()> {
        self.0.mark_published(claims).await
    }

    async fn mark_failed(&self, failures: &[FailedRecord]) -> Result<()> {
        self.0.mark_failed(failures).await
    }

    async fn give_back(&self, claims: &[RecordClaim]) -> Result<()> {
        self.0.give_back(claims).await
    }

    async fn renew(&self, claims: &[RecordClaim], lease: Duration) -> Result<()> {
        self.0.renew(claims, lease).await
    }

    async fn pending_count(&self) -> Result<u64> {
        self.0.pending_count().await
    }

    async fn counts(&self) -> Result<OutboxCounts> {
        self.0.counts().await
    }

    async fn sample(&self, limit: u64) -> Result<OutboxSample> {
        self.0.sample(limit).await
    }

    async fn stuck(&self, limit: usize) -> Result<Vec<StuckRecord>> {
        self.0.stuck(limit).await
    }

    async fn retry(&self, id: &str) -> Result<bool> {
        self.0.retry(id).await
    }

    async fn retry_all(&self) -> Result<u64> {
        self.0.retry_all().await
    }

    async fn discard(&self, id: &str) -> Result<Discard> {
        self.0.discard(id).await
    }

    async fn purge_published(&self, older_than: Duration) -> Result<u64> {
        self.0.purge_published(older_than).await
    }

    async fn other_relays(&self) -> Result<Vec<String>> {
        self.0.other_relays().await
    }

    fn signal(&self) -> Option<OutboxSignal> {
        self.0.signal()
    }
}
