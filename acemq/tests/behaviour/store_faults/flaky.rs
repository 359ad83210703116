//! Stores whose server fails some of their calls.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Error, ErrorKind, Result,
    claim_check::ClaimCheckStore,
    consume::{CommitError, TransactionClaim, Transactional, TransactionalStore},
    idempotency::{Claim, Collision, IdempotencyStore, Lease, TypedClaim, TypedKey},
    outbox::{
        OutboxStore,
        store::{ClaimedRecord, FailedRecord, RecordClaim},
    },
    saga::{
        SagaStatus,
        store::{
            ClaimedSaga, NewSaga, SagaClaim, SagaQuery, SagaStore, SagaWrite, StoredSaga,
            TransactionalSagaStore,
        },
    },
    schema::{RegisteredSchema, SchemaFormat, SchemaId, SchemaRegistry},
};
use bytes::Bytes;

/// An error kind, and the share of calls that fail with it.
pub(super) type Fault = (ErrorKind, f64);

#[derive(Clone, Default)]
pub(super) struct Server(Arc<Mutex<Option<Fault>>>);

impl Server {
    pub(super) fn set_fault(&self, fault: Option<Fault>) {
        *self.0.lock().unwrap() = fault;
    }

    pub(super) fn hosting<S>(&self, store: S) -> Flaky<S> {
        Flaky { store, server: self.clone() }
    }

    fn admit(&self) -> Result<()> {
        match *self.0.lock().unwrap() {
            Some((kind, share)) if fastrand::f64() < share => Err(Error::new(kind, "injected")),
            _ => Ok(()),
        }
    }

    /// A commit has its connection, so it fails less often. Five failures in a row would rightly
    /// count against the transaction.
    fn admit_commit(&self) -> Result<(), CommitError> {
        if fastrand::u8(..4) > 0 {
            return Ok(());
        }
        self.admit().map_err(CommitError::RolledBack)
    }
}

#[derive(Clone)]
pub(super) struct Flaky<S> {
    store: S,
    server: Server,
}

/// The effects of a run.
#[derive(Clone, Default)]
pub(super) struct Effects(Arc<Mutex<Vec<String>>>);

impl Effects {
    pub(super) fn add(&self, effect: String) {
        self.0.lock().unwrap().push(effect);
    }

    pub(super) fn sorted(&self) -> Vec<String> {
        let mut effects = self.0.lock().unwrap().clone();
        effects.sort();
        effects
    }
}

/// A transaction, whose effects are added when it commits.
#[derive(Default)]
pub(super) struct Tx(Vec<(Effects, String)>);

impl Tx {
    pub(super) fn add(&mut self, effects: &Effects, effect: String) {
        self.0.push((effects.clone(), effect));
    }

    fn commit(self) {
        for (effects, effect) in self.0 {
            effects.add(effect);
        }
    }
}

macro_rules! flaky {
    ($($method:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        async fn $method(&self, $($argument: $type),*) -> Result<$output> {
            self.server.admit()?;
            self.store.$method($($argument),*).await
        }
    )*};
}

impl<S: SagaStore> SagaStore for Flaky<S> {
    flaky! {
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
}

impl<S: SagaStore> Transactional for Flaky<S> {
    type Transaction = Tx;

    async fn roll_back(&self, _: Tx) -> bool {
        false
    }

    fn is_conflict(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        error.downcast_ref().is_some_and(Error::is_transient)
    }

    fn is_contention(&self, _: &(dyn std::error::Error + 'static)) -> bool {
        false
    }
}

impl<S: SagaStore> TransactionalSagaStore for Flaky<S> {
    async fn begin(&self, _: Duration) -> Result<Tx> {
        self.server.admit()?;
        Ok(Tx::default())
    }

    async fn commit(
        &self,
        tx: Tx,
        claim: &SagaClaim,
        write: &SagaWrite,
    ) -> Result<bool, CommitError> {
        self.server.admit_commit()?;
        let is_written = self.store.write(claim, write).await.unwrap();
        if is_written {
            tx.commit();
        }
        Ok(is_written)
    }
}

impl Transactional for Server {
    type Transaction = Tx;

    async fn roll_back(&self, _: Tx) -> bool {
        false
    }

    fn is_conflict(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        error.downcast_ref().is_some_and(Error::is_transient)
    }

    fn is_contention(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        error.is::<std::io::Error>()
    }
}

/// It keeps no keys, so that every repeated commit shows as an effect.
impl TransactionalStore for Server {
    async fn begin(&self, _: &TypedKey, _: Duration) -> TypedClaim<TransactionClaim<Tx>> {
        self.admit()?;
        Ok(Ok(TransactionClaim::Owned(Tx::default())))
    }

    async fn commit(&self, tx: Tx) -> Result<(), CommitError> {
        self.admit_commit().map(|()| tx.commit())
    }

    fn set_handler_timeout(&mut self, _: Duration) {}

    fn retention(&self) -> Option<Duration> {
        None
    }
}

impl<S: IdempotencyStore> IdempotencyStore for Flaky<S> {
    flaky! {
        claim(key: &TypedKey) -> Result<Claim, Collision>;
        is_confirmed(key: &str) -> bool;
        confirm(lease: &Lease) -> ();
        release(lease: &Lease) -> ();
        renew(lease: &Lease) -> bool;
    }

    fn lease(&self) -> Option<Duration> {
        self.store.lease()
    }

    fn retention(&self) -> Option<Duration> {
        self.store.retention()
    }
}

impl<S: OutboxStore> OutboxStore for Flaky<S> {
    flaky! {
        claim_batch(size: usize, lease: Duration) -> Vec<ClaimedRecord>;
        mark_published(claims: &[RecordClaim]) -> ();
        mark_failed(failures: &[FailedRecord]) -> ();
        give_back(claims: &[RecordClaim]) -> ();
        renew(claims: &[RecordClaim], lease: Duration) -> ();
    }
}

impl<S: ClaimCheckStore> ClaimCheckStore for Flaky<S> {
    flaky! {
        put(payload: Bytes) -> String;
        delete(key: &str) -> ();
    }

    async fn get(&self, key: &str) -> Result<Bytes> {
        match self.server.admit() {
            // The trait reserves `NotFound` for an object that is known to be missing.
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => self.store.get(key).await,
        }
    }
}

impl<S: SchemaRegistry> SchemaRegistry for Flaky<S> {
    flaky! {
        register(subject: &str, format: &SchemaFormat, definition: &str) -> SchemaId;
        by_id(id: SchemaId) -> Option<RegisteredSchema>;
        versions(subject: &str) -> Vec<RegisteredSchema>;
    }
}
