//! The traits of saga stores that support database transactions.

use std::{future::Future, time::Duration};

use super::{NewSaga, SagaClaim, SagaStore, SagaWrite, StoredSaga};
use crate::{
    error::{Error, ErrorKind, Result},
    handler::CommitError,
};

/// A saga store that can create and change instances in the caller's transaction of type `T`. See
/// [`begin`](crate::saga::DurableSaga::begin), [`notify`](crate::saga::DurableSaga::notify) and
/// [`cancel`](crate::saga::DurableSaga::cancel).
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot begin a saga in a `{T}`",
    note = "pass an open transaction on the store's database, as `&mut tx` and not `&mut *tx`"
)]
pub trait JoinsTransaction<T>: SagaStore {
    /// Inserts an immediately due instance in `transaction`. If the key exists, returns `false`,
    /// changes nothing and leaves the transaction usable.
    fn insert_in(
        &self,
        transaction: &mut T,
        new: &NewSaga,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// Loads the latest version of an instance, and locks it until `transaction` ends. Every claim
    /// and write of the instance must wait for that lock, or skip it.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] by default.
    fn lock_in(
        &self,
        _transaction: &mut T,
        _key: &str,
    ) -> impl Future<Output = Result<Option<StoredSaga>>> + Send {
        async { Err(unsupported()) }
    }

    /// Like [`SagaStore::change`] for an instance that [`lock_in`](Self::lock_in) returned, but also
    /// if it is leased. Its holder loses the claim. `write` has no outbox records.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] by default.
    fn change_in(
        &self,
        _transaction: &mut T,
        _locked: &StoredSaga,
        _write: &SagaWrite,
    ) -> impl Future<Output = Result<()>> + Send {
        async { Err(unsupported()) }
    }
}

fn unsupported() -> Error {
    let text = "cannot change a saga in a transaction: not supported by this saga store";
    Error::new(ErrorKind::Unsupported, text)
}

/// A saga store that commits a step's writes and the saga's progress in one transaction.
///
/// Implemented by `acemq_sql::SqlSagaStore`. Any future may be dropped at an await, and must then
/// roll back its work.
pub trait TransactionalSagaStore: SagaStore {
    /// The transaction passed to a step. It should not expose commit or rollback: the step returns
    /// it to commit and drops it to roll back.
    type Transaction: Send + 'static;

    /// A guard that the saga keeps while the step owns the transaction. Dropping it rolls back as
    /// soon as possible.
    type Hold: Send + Sync + 'static;

    /// Begins a transaction.
    fn open(&self) -> impl Future<Output = Result<(Self::Transaction, Self::Hold)>> + Send;

    /// Begins a transaction for a step that is cancelled after `timeout`. A transaction that is
    /// idle for longer has lost its client, and the store may have the database end it. Calls
    /// [`open`](Self::open) by default.
    fn open_with_timeout(
        &self,
        _timeout: Duration,
    ) -> impl Future<Output = Result<(Self::Transaction, Self::Hold)>> + Send {
        self.open()
    }

    /// Performs [`SagaStore::write`] in the transaction and commits. If the claim was lost, rolls
    /// back and returns `false`.
    ///
    /// # Errors
    /// [`CommitError`] distinguishes a rollback from an unknown outcome. An unknown, non-transient
    /// error means that the step ended the transaction itself, so it fails in doubt.
    fn commit(
        &self,
        hold: Self::Hold,
        transaction: Self::Transaction,
        claim: &SagaClaim,
        write: &SagaWrite,
    ) -> impl Future<Output = Result<bool, CommitError>> + Send;

    /// Rolls back a transaction that the step did not return, and waits for completion.
    fn roll_back(&self, hold: Self::Hold) -> impl Future<Output = ()> + Send;

    /// Like [`roll_back`](Self::roll_back), after a step's error. Returns whether the connection was
    /// lost, which the error may not show. The default returns `false`, so such a loss can use an
    /// attempt.
    fn recover(&self, hold: Self::Hold) -> impl Future<Output = bool> + Send {
        async move {
            self.roll_back(hold).await;
            false
        }
    }

    /// Whether a step or commit error is a deadlock, a serialization failure or a lost transaction.
    /// If so, the step may be rerun immediately without using up an attempt.
    fn is_conflict(&self, error: &(dyn std::error::Error + 'static)) -> bool;

    /// Whether other transactions caused the error, as with a serialization failure, a deadlock or
    /// a lock timeout. If reruns do not help, the step is deferred and uses no attempt. An error
    /// that is no [conflict](Self::is_conflict) is deferred without reruns, and degrades health.
    /// Default: `false`.
    fn is_contention(&self, _error: &(dyn std::error::Error + 'static)) -> bool {
        false
    }
}
