//! The transaction that a handler receives from the store's own pool.

use std::{
    fmt,
    ops::{Deref, DerefMut},
};

use super::{
    OpenTransaction, claimed::Claimed, guarded::Guarded, owned::OwnedTransaction as _, sealed,
};
use crate::{connection::link::Link, database::SqlDatabase};

/// The transaction that [`in_transaction`](acemq::Subscribe::in_transaction) passes to a handler.
/// Its aliases are `PostgresTx`, `MySqlTx` and `SqliteTx`.
///
/// It dereferences to the connection: pass `&mut **tx` to sqlx queries and `tx` to
/// [`SqlOutbox::add`](crate::SqlOutbox::add). Return `Ok` to commit, or an error to roll back. For
/// a savepoint, call `tx.begin()` from sqlx's `Connection` trait.
///
/// ```
/// # #[cfg(feature = "sqlite")]
/// # mod example {
/// use acemq::Message;
/// use acemq_sql::SqliteTx;
///
/// async fn book(message: Message<i64>, tx: &mut SqliteTx) -> sqlx::Result<()> {
///     let insert = sqlx::query("INSERT INTO bookings (cents) VALUES ($1)");
///     insert.bind(*message.payload()).execute(&mut **tx).await?;
///     Ok(())
/// }
/// # }
/// ```
///
/// A handler only borrows it, so one that calls `commit` does not compile:
///
/// ```compile_fail,E0599
/// # use acemq_sql::HandlerTransaction;
/// # // promise: BX-8
/// async fn commits(tx: &mut HandlerTransaction<sqlx::Sqlite>) -> sqlx::Result<()> {
///     tx.commit().await
/// }
/// ```
///
/// Do not run `COMMIT` or a statement that commits implicitly, such as DDL on MySQL and MariaDB. The
/// consumer detects this when the handler returns and dead-letters the message with that reason. A
/// stream consumer stops or skips the message.
pub struct HandlerTransaction<DB: SqlDatabase>(pub(super) Claimed<Guarded<DB>>);

impl<DB: SqlDatabase> HandlerTransaction<DB> {
    /// Begins a transaction for calling a handler in a unit test. Query it to see the handler's
    /// writes. It never commits: dropping it closes its connection, which rolls it back.
    ///
    /// # Errors
    /// If no connection is available or the transaction cannot begin.
    ///
    /// # Cancellation
    /// Dropping the future leaves no transaction open.
    pub async fn for_test(pool: &sqlx::Pool<DB>) -> sqlx::Result<Self> {
        let mut connection = Guarded::acquire(pool, None, None).await?;
        connection.begin().await?;
        Ok(Self(Claimed::new(connection, None)))
    }
}

impl<DB: SqlDatabase> sealed::Sealed for HandlerTransaction<DB> {}

impl<DB: SqlDatabase> OpenTransaction<DB> for HandlerTransaction<DB> {
    fn connection(&mut self) -> Link<'_, DB> {
        Link::Sqlx(&mut **self)
    }
}

impl<DB: SqlDatabase> Deref for HandlerTransaction<DB> {
    type Target = DB::Connection;

    fn deref(&self) -> &DB::Connection {
        &self.0.connection
    }
}

impl<DB: SqlDatabase> DerefMut for HandlerTransaction<DB> {
    fn deref_mut(&mut self) -> &mut DB::Connection {
        &mut self.0.connection
    }
}

impl<DB: SqlDatabase> fmt::Debug for HandlerTransaction<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandlerTransaction").field("database", &DB::NAME).finish_non_exhaustive()
    }
}
