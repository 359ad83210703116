//! The transaction that a handler receives from the store's own pool.

use std::{
    fmt,
    ops::{Deref, DerefMut},
};

use super::{
    OpenTransaction,
    guarded::Guarded,
    lending::{Lender, Loan, lend},
    owned::OwnedTransaction as _,
    sealed,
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
/// The handlers of [`start_in_transaction`](acemq::ConsumerBuilder::start_in_transaction), batches and
/// streams take it by value and return it. One that does not, or that calls `commit`, does not compile:
///
/// ```compile_fail,E0308
/// # use acemq::{HandlerError, Message};
/// # use acemq_sql::HandlerTransaction;
/// # // promise: BX-8
/// async fn forgets(
///     _message: Message<i64>,
///     _transaction: HandlerTransaction<sqlx::Sqlite>,
/// ) -> Result<HandlerTransaction<sqlx::Sqlite>, HandlerError> {
///     Ok(())
/// }
/// ```
///
/// ```compile_fail,E0599
/// # use acemq::HandlerError;
/// # use acemq_sql::HandlerTransaction;
/// # // promise: BX-8
/// async fn commits(transaction: HandlerTransaction<sqlx::Sqlite>) -> Result<(), HandlerError> {
///     transaction.commit().await?;
///     Ok(())
/// }
/// ```
///
/// Do not run `COMMIT` or a statement that commits implicitly, such as DDL on MySQL and MariaDB. The
/// consumer detects this when the handler returns and dead-letters the message with that reason. A
/// stream consumer stops or skips the message.
pub struct HandlerTransaction<DB: SqlDatabase> {
    pub(super) loan: Loan<Guarded<DB>>,
}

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
        Ok(Self { loan: lend(connection, None).0 })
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
        self.loan.get()
    }
}

impl<DB: SqlDatabase> DerefMut for HandlerTransaction<DB> {
    fn deref_mut(&mut self) -> &mut DB::Connection {
        self.loan.get_mut()
    }
}

impl<DB: SqlDatabase> Drop for HandlerTransaction<DB> {
    fn drop(&mut self) {
        self.loan.abandon();
    }
}

impl<DB: SqlDatabase> fmt::Debug for HandlerTransaction<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandlerTransaction").field("database", &DB::NAME).finish_non_exhaustive()
    }
}

/// The consumer's handle to a transaction that a handler is using. Dropping it rolls back, at the
/// latest when the handler drops the transaction.
pub struct TransactionHold<DB: SqlDatabase> {
    pub(super) lender: Lender<Guarded<DB>>,
}

impl<DB: SqlDatabase> Drop for TransactionHold<DB> {
    fn drop(&mut self) {
        // Closing the connection rolls its transaction back.
        drop(self.lender.close());
    }
}

impl<DB: SqlDatabase> fmt::Debug for TransactionHold<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionHold").field("database", &DB::NAME).finish_non_exhaustive()
    }
}
