//! The database interface of transactional consumers.

use std::{future::Future, time::Duration};

use crate::{
    error::{Error, ErrorKind, Result},
    idempotency::{TypedClaim, TypedKey},
};

/// A database that commits a handler's writes together with the idempotency record, so that each
/// message takes effect exactly once.
///
/// `acemq_sql::SqlIdempotency` implements this for PostgreSQL, MySQL, MariaDB and SQLite. For
/// another PostgreSQL client, use an adapter from `acemq_sql::driver`, or implement its `Driver`.
///
/// If you implement this trait for another database, methods can be `async fn`, and must roll back
/// if cancelled at any await. Three mistakes go unnoticed in simple tests:
///
/// - **`COMMIT` can succeed without committing.** PostgreSQL reports success after an SQL error that
///   the handler ignored, and after the handler's own `ROLLBACK`. The message would be acknowledged
///   and lost. In [`commit`](Self::commit), first read back the key's row, with a token that only
///   this transaction wrote. A `SAVEPOINT` proves nothing on ODBC or JDBC, which begin a new
///   transaction for it.
/// - **A collation can merge keys.** They must compare byte for byte. A plain `VARCHAR` on MariaDB
///   ignores case, accents and trailing spaces, so new messages would be skipped as duplicates.
/// - **A pool can reuse a connection whose transaction is open.** After a timeout or a panic, its
///   locks would stall the consumer, or its writes commit with another message. Close the
///   connection when the transaction and its hold are dropped.
///
/// A wrapper must forward every method, including the provided ones. Each says what its default
/// loses.
pub trait TransactionalStore: Send + Sync + 'static {
    /// The transaction passed to the handler. It should not expose commit or rollback: the handler
    /// returns it to commit and drops it to roll back.
    type Transaction: Send + 'static;

    /// The guard that the consumer keeps while the handler runs. Dropping it must roll back the
    /// transaction as soon as possible, whoever owns it.
    type Hold: Send + Sync + 'static;

    /// Begins a transaction and records the key as confirmed in it. Waits up to about `wait` for
    /// another transaction that holds the key.
    ///
    /// # Errors
    /// If the database is unavailable or refuses. The consumer holds the message and retries.
    fn begin(
        &self,
        key: &str,
        wait: Duration,
    ) -> impl Future<Output = Result<TransactionClaim<Self::Transaction, Self::Hold>>> + Send;

    /// Like [`begin`](Self::begin), and stores the key's [tag](TypedKey::tag). Consumers call this.
    ///
    /// The default ignores the tag, so another event with a known id is skipped as a duplicate
    /// instead of parked.
    ///
    /// # Errors
    /// See `begin`. The inner error is that of [`TypedKey::check`] for a confirmed key.
    fn begin_typed(
        &self,
        key: &TypedKey,
        wait: Duration,
    ) -> impl Future<Output = TypedClaim<TransactionClaim<Self::Transaction, Self::Hold>>> + Send
    {
        async move { self.begin(key.key(), wait).await.map(Ok) }
    }

    /// Commits the handler's writes and the confirmation.
    ///
    /// # Errors
    /// [`CommitError`] distinguishes a rollback from an unknown outcome.
    fn commit(
        &self,
        hold: Self::Hold,
        transaction: Self::Transaction,
    ) -> impl Future<Output = Result<(), CommitError>> + Send;

    /// Rolls back and waits for completion, so that the next attempt does not conflict with this
    /// one.
    fn roll_back(&self, hold: Self::Hold) -> impl Future<Output = ()> + Send;

    /// Like [`roll_back`](Self::roll_back), after a handler's error. Returns whether the connection
    /// was lost, which the error may not show. The default returns `false`, so such a loss can use
    /// an attempt.
    fn recover(&self, hold: Self::Hold) -> impl Future<Output = bool> + Send {
        async move {
            self.roll_back(hold).await;
            false
        }
    }

    /// Whether a handler or commit error is a deadlock, serialization failure or lost transaction.
    /// If so, the handler may rerun immediately without using an attempt.
    ///
    /// After a bare `?` into `anyhow`, the client's error cannot be downcast. Its sources can, so
    /// look at the whole chain.
    fn is_conflict(&self, error: &(dyn std::error::Error + 'static)) -> bool;

    /// Whether other transactions caused the error, as with a serialization failure, a deadlock or
    /// a lock timeout. If reruns do not help, the message is deferred and uses no attempt.
    /// Default: `false`.
    fn is_contention(&self, _error: &(dyn std::error::Error + 'static)) -> bool {
        false
    }

    /// Receives the consumer's handler timeout, if it has one, before the first transaction. A
    /// transaction that is idle for longer has lost its client, and the store may have the database
    /// end it. Does nothing by default.
    fn set_handler_timeout(&mut self, _timeout: Duration) {}

    /// The size of the connection pool. A consumer warns at startup unless it exceeds the
    /// concurrency. Default: `None`, for unknown.
    fn pool_size(&self) -> Option<usize> {
        None
    }

    /// Checks the store once when a consumer starts. Succeeds by default.
    ///
    /// # Errors
    /// A non-transient error fails the start.
    fn check(&self) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// How long confirmations are retained; `None` if unknown.
    fn retention(&self) -> Option<Duration> {
        None
    }
}

/// The result of [`TransactionalStore::begin`].
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "these three are all there is to a claim")]
pub enum TransactionClaim<T, H> {
    /// The transaction holds the key and confirms it on commit.
    Owned {
        /// Passed to the handler.
        transaction: T,
        /// Kept by the consumer.
        hold: H,
    },
    /// The message is a duplicate.
    AlreadyConfirmed,
    /// Another transaction or lease holds the key.
    InProgress,
}

/// A commit that failed or whose outcome is unknown.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "either it is known or it is not")]
pub enum CommitError {
    /// Nothing was committed. The attempt fails, permanently unless the error is transient.
    RolledBack(Error),
    /// The outcome is unknown. The next claim checks the idempotency record: at once if the error
    /// [is a conflict](TransactionalStore::is_conflict), and otherwise after the message is requeued
    /// (a stream consumer holds it).
    Unknown(Error),
}

/// A [`TransactionalStore`] that can record several keys in one transaction, for
/// [`BatchBuilder::start_in_transaction`](crate::consume::BatchBuilder::start_in_transaction) and
/// [`Subscribe::in_shared_transaction`](crate::Subscribe::in_shared_transaction).
pub trait BatchTransactionalStore: TransactionalStore {
    /// Begins a transaction and records the free keys as confirmed in it. The keys are distinct.
    /// Lock them in sorted order to avoid deadlocks, and wait up to about `wait` for each.
    ///
    /// # Errors
    /// If the database is unavailable or refuses, or the wait expires. The consumer then calls
    /// [`begin`](TransactionalStore::begin) for each message.
    ///
    /// # Cancellation
    /// Dropping the future must roll back.
    fn begin_batch(
        &self,
        keys: &[&str],
        wait: Duration,
    ) -> impl Future<Output = Result<BatchClaim<Self::Transaction, Self::Hold>>> + Send;

    /// Like [`begin_batch`](Self::begin_batch), with tags as in
    /// [`begin_typed`](TransactionalStore::begin_typed). A collision is undecided. The default
    /// stores no tags, so a later event with one of these ids is skipped as a duplicate.
    ///
    /// # Errors
    /// See `begin_batch`.
    fn begin_batch_typed(
        &self,
        keys: &[TypedKey],
        wait: Duration,
    ) -> impl Future<Output = Result<BatchClaim<Self::Transaction, Self::Hold>>> + Send {
        async move { self.begin_batch(&Vec::from_iter(keys.iter().map(TypedKey::key)), wait).await }
    }

    /// Whether several handlers can use one of its transactions in turn. Default `false`: the
    /// consumer warns, and gives each message its own transaction.
    ///
    /// Return `true` only if each handler reads the latest committed rows, and not a snapshot from
    /// the first handler. Then implement or forward [`begin_shared`](Self::begin_shared),
    /// [`check_shared`](Self::check_shared) and [`shared_lock_wait`](Self::shared_lock_wait) too.
    fn can_share(&self) -> bool {
        false
    }

    /// The lock wait after which a statement in a shared transaction fails, if the store sets one.
    /// A handler can catch that error, so no batch commits in which one has taken this long.
    /// Default `None`, under which a handler's fallback for that error would commit.
    fn shared_lock_wait(&self) -> Option<Duration> {
        None
    }

    /// Like `begin_batch_typed`, for handlers that use the transaction in turn. It should refuse a
    /// handler's own commit, which would confirm the keys of messages that have not been handled.
    /// The default refuses nothing.
    ///
    /// # Errors
    /// See [`begin_batch`](Self::begin_batch).
    fn begin_shared(
        &self,
        keys: &[TypedKey],
        wait: Duration,
    ) -> impl Future<Output = Result<BatchClaim<Self::Transaction, Self::Hold>>> + Send {
        self.begin_batch_typed(keys, wait)
    }

    /// Follows each handler of a shared transaction. Returns `false` if the handler has ended it,
    /// so that its later writes may have committed by themselves.
    ///
    /// # Errors
    /// After any error the transaction is rolled back, and each message runs alone. The default
    /// returns [`ErrorKind::Unsupported`], so that nothing commits unchecked.
    fn check_shared(
        &self,
        _transaction: &mut Self::Transaction,
    ) -> impl Future<Output = Result<bool>> + Send {
        let text = "cannot check a shared transaction: this store lacks `check_shared`";
        async move { Err(Error::new(ErrorKind::Unsupported, text)) }
    }
}

/// The result of [`BatchTransactionalStore::begin_batch`].
#[derive(Debug)]
pub struct BatchClaim<T, H> {
    /// Passed to the handler, or rolled back if it owns no key.
    pub transaction: T,
    /// Kept by the consumer.
    pub hold: H,
    /// One entry per key, in order.
    pub keys: Vec<KeyClaim>,
}

/// What a batch's claim found for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyClaim {
    /// The batch holds the key, and confirms it on success.
    Owned,
    /// The message is a duplicate.
    AlreadyConfirmed,
    /// The key is unchanged, because it is in progress or has expired. Its message is claimed and
    /// handled separately.
    Undecided,
}
