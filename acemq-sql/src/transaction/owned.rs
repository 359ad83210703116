//! The operations of [`life_cycle`](super::life_cycle) that differ between sqlx and an adapter.
//!
//! `Guarded` and the driver's `Owned` share no more than this, because each operation sends something
//! else. acemq owns a sqlx connection, so it can end the transaction, restore the session and close
//! the pool's idle connections. An adapter's client must still see a transaction to commit, and only
//! the server can close its connection.

use crate::{
    connection::link::Link,
    database::{
        DialectOf, SqlDatabase,
        transaction::{Fault, TransactionDialect as _},
    },
    sql::statement::Statement,
};

/// A transaction that a store begins and ends. Dropping it rolls back, and the pool never hands out
/// its connection while it is open.
pub trait OwnedTransaction<DB: SqlDatabase>: Send + Sized + 'static {
    fn link(&mut self) -> Link<'_, DB>;

    fn begin(&mut self) -> impl Future<Output = sqlx::Result<()>> + Send {
        self.begin_with("")
    }

    /// Begins, and runs the statements in `more`, each of which follows a semicolon.
    fn begin_with(&mut self, more: &str) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Begins a transaction that several handlers use in turn.
    fn begin_shared(&mut self) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Follows the store's own statements, which may wait for longer than a handler may run.
    fn before_handler(&mut self) -> impl Future<Output = sqlx::Result<()>> + Send {
        async { Ok(()) }
    }

    /// The nesting depth: 1 in a transaction, plus 1 per savepoint.
    fn depth(&mut self) -> usize;

    /// Checks that the transaction is still open. Only the store's statements may follow.
    fn before_commit(&mut self) -> impl Future<Output = sqlx::Result<bool>> + Send;

    /// See `TransactionLimits::send_with_commit`.
    fn send_with_commit(&mut self, _: Statement) {}

    /// Commits, or returns `false` if the transaction has already ended. Closes the connection
    /// unless it commits.
    fn commit_if_open(self) -> impl Future<Output = sqlx::Result<bool>> + Send;

    /// See `TransactionLimits::commit_if_marked`. Returns the connection if its transaction has
    /// ended or lacks the mark. Closes the connection on failure.
    fn commit_if_marked(self) -> impl Future<Output = sqlx::Result<Option<Self>>> + Send;

    /// Closes the connection on failure.
    fn commit(self) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Closes the connection on failure, which also rolls back.
    fn roll_back(self) -> impl Future<Output = ()> + Send;

    /// Rolls back after a failure. The connection is closed if its server has become read-only.
    /// Returns whether the connection was lost.
    fn recover(self) -> impl Future<Output = bool> + Send;

    /// Classifies the error of one of our own statements, and rolls back or closes the connection.
    fn recover_from(self, error: &sqlx::Error) -> impl Future<Output = Fault> + Send;
}

/// Resets the session after a rollback, and returns whether its server has become read-only.
pub(crate) async fn is_read_only<DB: SqlDatabase>(link: &mut Link<'_, DB>) -> sqlx::Result<bool> {
    let Some(sql) = DialectOf::<DB>::AFTER_FAILURE else { return Ok(false) };
    Ok(link.fetch(Statement::new(&sql.into()).inlined()).await?.is_one())
}
