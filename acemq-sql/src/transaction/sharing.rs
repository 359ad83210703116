//! Transactions that the handlers of several messages use in turn.
//!
//! Such a transaction holds the keys of messages whose handlers have not run yet. A handler's own
//! `COMMIT` would confirm them, and so lose those messages. Each database has a guard that refuses
//! it. The transaction also holds the locks of all its messages, so it waits only briefly for more.

use std::time::Duration;

use sqlx::Pool;

use super::limits::TransactionLimits;
use crate::link::Link;

/// The guard and the lock limit of a shared transaction. Neither outlasts it.
pub trait SharedTransactions<DB: sqlx::Database>: TransactionLimits<DB> {
    /// Like [`begin`](TransactionLimits::begin), with the guard and the lock limit.
    fn begin_shared(
        connection: &mut DB::Connection,
        pool: &Pool<DB>,
        timeout: Option<Duration>,
    ) -> impl Future<Output = sqlx::Result<Self::Scope>> + Send;

    /// Allows the commit. Returns `false` if a handler has ended the transaction and later writes
    /// may have committed by themselves.
    fn remove_guard(link: &mut Link<'_, DB>) -> impl Future<Output = sqlx::Result<bool>> + Send;

    /// Ends what a plain `ROLLBACK` cannot.
    fn before_rollback(
        _: &mut DB::Connection,
        _: &mut Self::Scope,
    ) -> impl Future<Output = sqlx::Result<()>> + Send {
        async { Ok(()) }
    }
}
