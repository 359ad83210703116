//! Transactions that the handlers of several messages use in turn.
//!
//! Such a transaction holds the keys of messages whose handlers have not run yet. A handler's own
//! `COMMIT` would confirm them, and so lose those messages. Each database has a guard that refuses
//! it. Each handler also runs inside a savepoint of ours. Releasing it fails if the handler has
//! aborted or ended the transaction, and removes the savepoints that the handler has left.

use std::time::Duration;

use sqlx::Pool;

use super::limits::TransactionLimits;

/// Closes one handler's savepoint, and opens the next one's.
pub(crate) const NEXT_HANDLER: &str = "RELEASE acemq_shared; SAVEPOINT acemq_shared";

const UNSUPPORTED: &str = "this database cannot share a transaction; use `in_transaction`";

/// The guard and the lock limit of a shared transaction. `commit_if_open` removes both. The defaults
/// are for a database that cannot share.
pub trait SharedTransactions<DB: sqlx::Database>: TransactionLimits<DB> {
    const CAN_SHARE: bool = false;

    /// The transaction holds the locks of all its messages, so it waits only this long for another.
    const LOCK_WAIT: Option<Duration> = None;

    /// Like [`begin`](TransactionLimits::begin), with the guard, the lock limit and the savepoint.
    fn begin_shared(
        _: &mut DB::Connection,
        _: &Pool<DB>,
        _timeout: Option<Duration>,
    ) -> impl Future<Output = sqlx::Result<Self::Scope>> + Send {
        async { Err(sqlx::Error::InvalidArgument(UNSUPPORTED.to_owned())) }
    }

    /// The statements that follow each handler.
    fn after_handler() -> String {
        NEXT_HANDLER.to_owned()
    }

    /// Whether they failed because the handler has ended the transaction, and its later writes may
    /// have committed by themselves.
    fn has_ended(_: &sqlx::Error) -> bool {
        false
    }
}
