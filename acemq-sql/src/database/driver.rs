//! The traits that an adapter for another PostgreSQL client implements.

use std::{error::Error as StdError, ops::Deref};

use acemq::{BoxError, Result};

use super::query::{Query, Row};

/// An open PostgreSQL transaction of another client. Every implementor is an
/// [`OpenTransaction`](crate::OpenTransaction), so do not implement it for a pool.
///
/// Return the client's errors unchanged, for [`sqlstate`](Self::sqlstate) to read. Any future may
/// be dropped, after which the transaction is dropped or rolled back.
pub trait Execute: Send {
    /// Runs statements without parameters, separated by semicolons, as one simple query.
    fn run_script(&mut self, sql: &str) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Runs a statement, and returns the number of rows that it affected or selected.
    fn run_query(&mut self, query: Query<'_>)
    -> impl Future<Output = Result<u64, BoxError>> + Send;

    /// Runs a statement, and returns its rows.
    fn fetch_rows(
        &mut self,
        query: Query<'_>,
    ) -> impl Future<Output = Result<Vec<Row>, BoxError>> + Send;

    /// The SQLSTATE of one of the client's errors, or `08006` if it means a lost connection.
    /// Returns `None` for any other error.
    ///
    /// acemq calls this for an error and then for each of its sources, including a handler's error.
    /// An `anyhow::Error` hides the type of the error in it, but not of that error's sources. After
    /// a handler's error, acemq finds a lost connection by itself.
    fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String>;

    /// The nesting depth, if the client tracks it: 0 outside a transaction, 1 inside, and 1 more per
    /// savepoint. acemq runs nothing at 0, and commits only at 1. Default 1.
    fn transaction_depth(&mut self) -> usize {
        1
    }
}

/// The connection pool of another PostgreSQL client. Clones share the pool.
pub trait Driver: Clone + Send + Sync + 'static {
    /// An open transaction that owns its connection. A handler's [`Tx`](crate::driver::Tx)
    /// dereferences to its target.
    ///
    /// Dropping it must close the connection, also during a statement. The pool must never hand out
    /// a connection whose transaction is still open.
    type Transaction: Execute + Deref + 'static;

    /// Set this to `false` if the client cannot close a transaction's connection. A dropped
    /// transaction must then roll back once its statement has ended, and acemq has the server end
    /// any statement that outlasts the handler timeout by a second.
    const CLOSES_ON_DROP: bool = true;

    /// Takes a connection and begins a transaction. acemq drops the future after 25 seconds, which
    /// must leave no transaction open.
    fn begin_transaction(&self)
    -> impl Future<Output = Result<Self::Transaction, BoxError>> + Send;

    /// Commits an empty transaction, and returns its connection to the pool. acemq has already ended
    /// the handler's transaction with `COMMIT AND CHAIN` or `ROLLBACK AND CHAIN`. On an error or
    /// when cancelled, drop the transaction.
    fn release(transaction: Self::Transaction)
    -> impl Future<Output = Result<(), BoxError>> + Send;

    /// The maximum number of connections. Handlers and steps leave one of them free.
    fn pool_size(&self) -> usize;

    /// Identifies the pool and its clones, so that all stores on it share that limit. Use the
    /// address of something that the pool owns.
    fn pool_id(&self) -> usize;

    /// Whether `error` means that a handler found no free connection in this pool. Such a failure
    /// uses no attempt. Default `false`.
    fn is_exhausted(&self, _error: &(dyn StdError + 'static)) -> bool {
        false
    }
}
