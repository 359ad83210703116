//! Crash points for transactional consumers.

use std::{iter, sync::Arc, time::Duration};

use acemq::{
    consume::{
        BatchClaim, BatchTransactionalStore, CommitError, SharedTransactionalStore,
        TransactionClaim, Transactional, TransactionalStore,
    },
    idempotency::{TypedClaim, TypedKey},
};

use super::{CrashPoint, Fuse};
use crate::ledger::Event;

/// A store wrapper that contains the consumer's crash points. It forwards every method, because a
/// default would hide the store's own behaviour.
#[derive(Clone)]
pub(crate) struct Fused<S> {
    inner: S,
    fuse: Arc<Fuse>,
}

impl<S> Fused<S> {
    pub(crate) fn new(inner: S, fuse: Arc<Fuse>) -> Self {
        Self { inner, fuse }
    }
}

impl<S: Transactional> Transactional for Fused<S> {
    type Transaction = S::Transaction;

    async fn roll_back(&self, transaction: S::Transaction) -> bool {
        self.inner.roll_back(transaction).await
    }

    fn is_conflict(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        self.inner.is_conflict(error)
    }

    fn is_contention(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        self.inner.is_contention(error)
    }
}

impl<S: TransactionalStore> TransactionalStore for Fused<S> {
    async fn begin(
        &self,
        key: &TypedKey,
        wait: Duration,
    ) -> TypedClaim<TransactionClaim<S::Transaction>> {
        let begun = self.inner.begin(key, wait).await?;
        if matches!(begun, Ok(TransactionClaim::Owned(_))) {
            self.fuse.reached(CrashPoint::AfterClaim, iter::once(key.key()));
        }
        Ok(begun)
    }

    async fn commit(&self, transaction: S::Transaction) -> Result<(), CommitError> {
        self.fuse.reached(CrashPoint::BeforeConfirm, iter::empty());
        let committing = self.inner.commit(transaction);
        let committed = self.fuse.during(CrashPoint::InConfirm, iter::empty(), committing).await;
        self.fuse.reached(CrashPoint::AfterConfirm, iter::empty());
        committed
    }

    fn set_handler_timeout(&mut self, timeout: Duration) {
        self.inner.set_handler_timeout(timeout);
    }

    fn pool_size(&self) -> Option<usize> {
        self.inner.pool_size()
    }

    async fn check(&self) -> acemq::Result<()> {
        self.inner.check().await
    }

    fn retention(&self) -> Option<Duration> {
        self.inner.retention()
    }
}

impl<S: BatchTransactionalStore> BatchTransactionalStore for Fused<S> {
    async fn begin_batch(
        &self,
        keys: &[TypedKey],
        wait: Duration,
    ) -> acemq::Result<BatchClaim<S::Transaction>> {
        let begun = self.inner.begin_batch(keys, wait).await?;
        self.fuse.reached(CrashPoint::AfterClaim, keys.iter().map(TypedKey::key));
        Ok(begun)
    }
}

impl<S: SharedTransactionalStore> SharedTransactionalStore for Fused<S> {
    fn can_share(&self) -> bool {
        self.inner.can_share()
    }

    fn shared_lock_wait(&self) -> Option<Duration> {
        self.inner.shared_lock_wait()
    }

    async fn begin_shared(
        &self,
        keys: &[TypedKey],
        wait: Duration,
    ) -> acemq::Result<BatchClaim<S::Transaction>> {
        let begun = self.inner.begin_shared(keys, wait).await?;
        self.fuse.ledger.record(Event::Batched, keys.iter().map(TypedKey::key));
        self.fuse.reached(CrashPoint::AfterClaim, keys.iter().map(TypedKey::key));
        Ok(begun)
    }

    async fn check_shared(&self, transaction: &mut S::Transaction) -> acemq::Result<bool> {
        self.inner.check_shared(transaction).await
    }
}
