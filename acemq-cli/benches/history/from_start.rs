//! The baseline of the continued claim.

use std::time::Duration;

use acemq::{
    Result,
    saga::{
        SagaStatus,
        store::{ClaimedSaga, NewSaga, SagaClaim, SagaQuery, SagaStore, SagaWrite, StoredSaga},
    },
};
use acemq_sql::PostgresSagaStore;
use sqlx::PgPool;

/// A store whose every claim starts at the beginning of the index, as a new store's first one does.
pub(crate) struct FromStart {
    pool: PgPool,
    store: PostgresSagaStore,
}

impl FromStart {
    pub(crate) fn new(pool: PgPool) -> Self {
        Self { store: PostgresSagaStore::new(pool.clone()), pool }
    }
}

impl SagaStore for FromStart {
    async fn claim_due(
        &self,
        saga: &str,
        steps: &str,
        most: usize,
        lease: Duration,
    ) -> Result<Vec<ClaimedSaga>> {
        PostgresSagaStore::new(self.pool.clone()).claim_due(saga, steps, most, lease).await
    }

    async fn insert(&self, new: &NewSaga, lease: Duration) -> Result<Option<ClaimedSaga>> {
        self.store.insert(new, lease).await
    }

    async fn claim(&self, key: &str, steps: &str, lease: Duration) -> Result<Option<ClaimedSaga>> {
        self.store.claim(key, steps, lease).await
    }

    async fn write(&self, claim: &SagaClaim, write: &SagaWrite) -> Result<bool> {
        self.store.write(claim, write).await
    }

    async fn renew(&self, claim: &SagaClaim, lease: Duration) -> Result<bool> {
        self.store.renew(claim, lease).await
    }

    async fn change(&self, read: &StoredSaga, write: &SagaWrite) -> Result<bool> {
        self.store.change(read, write).await
    }

    async fn find(&self, key: &str) -> Result<Option<StoredSaga>> {
        self.store.find(key).await
    }

    async fn list(&self, query: &SagaQuery) -> Result<Vec<StoredSaga>> {
        self.store.list(query).await
    }

    async fn with_unknown_steps(
        &self,
        saga: &str,
        known: &[&str],
        most: usize,
    ) -> Result<Vec<StoredSaga>> {
        self.store.with_unknown_steps(saga, known, most).await
    }

    async fn count(&self, saga: &str, status: SagaStatus, limit: u64) -> Result<u64> {
        self.store.count(saga, status, limit).await
    }

    async fn lag(&self, saga: &str, steps: &str) -> Result<Duration> {
        self.store.lag(saga, steps).await
    }
}
