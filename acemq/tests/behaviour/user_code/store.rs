//! An in-memory store with empty transactions, because sqlx does not work under a paused clock.

use std::{error::Error, time::Duration};

use acemq::{
    Result,
    consume::{CommitError, TransactionClaim, Transactional, TransactionalStore},
    idempotency::{TypedClaim, TypedKey},
    outbox::MemoryOutboxStore,
    saga::{
        MemorySagaStore, SagaStatus,
        store::{
            ClaimedSaga, NewSaga, SagaClaim, SagaQuery, SagaStore, SagaWrite, StoredSaga,
            TransactionalSagaStore,
        },
    },
};

#[derive(Clone)]
pub(super) struct Store(MemorySagaStore);

pub(super) struct Tx;

impl Store {
    pub(super) fn new() -> Self {
        Self(MemorySagaStore::new().outbox(MemoryOutboxStore::new()))
    }
}

macro_rules! delegate {
    ($($method:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        async fn $method(&self, $($argument: $type),*) -> Result<$output> {
            self.0.$method($($argument),*).await
        }
    )*};
}

impl SagaStore for Store {
    delegate! {
        insert(new: &NewSaga, lease: Duration) -> Option<ClaimedSaga>;
        claim_due(saga: &str, steps: &str, most: usize, lease: Duration) -> Vec<ClaimedSaga>;
        claim(key: &str, steps: &str, lease: Duration) -> Option<ClaimedSaga>;
        write(claim: &SagaClaim, write: &SagaWrite) -> bool;
        renew(claim: &SagaClaim, lease: Duration) -> bool;
        change(read: &StoredSaga, write: &SagaWrite) -> bool;
        find(key: &str) -> Option<StoredSaga>;
        list(query: &SagaQuery) -> Vec<StoredSaga>;
        with_unknown_steps(saga: &str, known: &[&str], most: usize) -> Vec<StoredSaga>;
        lag(saga: &str, steps: &str) -> Duration;
        count(saga: &str, status: SagaStatus, limit: u64) -> u64;
    }

    fn sends(&self) -> bool {
        true
    }
}

impl TransactionalSagaStore for Store {
    async fn begin(&self, _: Duration) -> Result<Tx> {
        Ok(Tx)
    }

    async fn commit(
        &self,
        _: Tx,
        claim: &SagaClaim,
        write: &SagaWrite,
    ) -> Result<bool, CommitError> {
        self.write(claim, write).await.map_err(CommitError::RolledBack)
    }
}

impl Transactional for Store {
    type Transaction = Tx;

    async fn roll_back(&self, _: Tx) -> bool {
        false
    }

    fn is_conflict(&self, _: &(dyn Error + 'static)) -> bool {
        false
    }

    fn is_contention(&self, _: &(dyn Error + 'static)) -> bool {
        false
    }
}

impl TransactionalStore for Store {
    async fn begin(&self, _: &TypedKey, _: Duration) -> TypedClaim<TransactionClaim<Tx>> {
        Ok(Ok(TransactionClaim::Owned(Tx)))
    }

    async fn commit(&self, _: Tx) -> Result<(), CommitError> {
        Ok(())
    }

    fn set_handler_timeout(&mut self, _: Duration) {}

    fn retention(&self) -> Option<Duration> {
        None
    }
}
