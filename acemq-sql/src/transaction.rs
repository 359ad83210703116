//! Open transactions: sqlx's and the one passed to handlers.
//!
//! The consumer owns a handler's transaction. It commits the transaction if the handler returns it,
//! and rolls back if the handler drops it. If the consumer is gone, closing the connection rolls
//! back. The connection never returns to the pool while the transaction is open.

pub(crate) mod dialect;
pub(crate) mod finish;
mod guarded;
pub(crate) mod limits;
mod turn;

use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use sqlx::Transaction;
use tokio::sync::OwnedSemaphorePermit;

pub(crate) use self::{guarded::Guarded, turn::Turn};
use crate::database::SqlDatabase;

/// An open transaction: a sqlx [`Transaction`] or a [`HandlerTransaction`].
///
/// This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an open transaction, so the insert would not commit with your \
               writes",
    note = "begin one with `pool.begin().await?` and pass `&mut transaction`; in a transactional \
            handler, pass the handler's transaction"
)]
pub trait OpenTransaction<DB: SqlDatabase>: sealed::Sealed {
    #[doc(hidden)]
    fn connection(&mut self) -> &mut DB::Connection;
}

mod sealed {
    pub trait Sealed {}
}

impl<DB: SqlDatabase> sealed::Sealed for Transaction<'_, DB> {}

impl<DB: SqlDatabase> OpenTransaction<DB> for Transaction<'_, DB> {
    fn connection(&mut self) -> &mut DB::Connection {
        self
    }
}

impl<DB: SqlDatabase> sealed::Sealed for HandlerTransaction<DB> {}

impl<DB: SqlDatabase> OpenTransaction<DB> for HandlerTransaction<DB> {
    fn connection(&mut self) -> &mut DB::Connection {
        self
    }
}

/// The transaction that [`start_in_transaction`](acemq::ConsumerBuilder::start_in_transaction)
/// passes to a handler.
///
/// It dereferences to the connection: pass `&mut *transaction` to sqlx queries and
/// `&mut transaction` to [`SqlOutbox::add`](crate::SqlOutbox::add). Return `Ok(transaction)` to
/// commit, or an error to roll back. For a savepoint, call `transaction.begin()` from sqlx's
/// `Connection` trait.
///
/// ```
/// # #[cfg(feature = "sqlite")]
/// # mod example {
/// use acemq::{HandlerError, Message};
/// use acemq_sql::HandlerTransaction;
///
/// async fn book(
///     message: Message<i64>,
///     mut transaction: HandlerTransaction<sqlx::Sqlite>,
/// ) -> Result<HandlerTransaction<sqlx::Sqlite>, HandlerError> {
///     sqlx::query("INSERT INTO bookings (cents) VALUES ($1)")
///         .bind(*message.payload())
///         .execute(&mut *transaction)
///         .await?;
///     Ok(transaction)
/// }
/// # }
/// ```
///
/// A handler that does not return the transaction, or calls `commit`, does not compile:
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
    /// Taken out only by what takes the whole of it, or drops it.
    connection: Option<Guarded<DB>>,
    place: Arc<Place<DB>>,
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
        Ok(Self::new(connection, None).0)
    }

    /// A transaction that has begun, for a handler, and what its consumer keeps of it.
    pub(crate) fn new(
        connection: Guarded<DB>,
        turn: Option<OwnedSemaphorePermit>,
    ) -> (Self, TransactionHold<DB>) {
        let place = Arc::new(Place(Mutex::new(State::Lent)));
        let transaction = Self { connection: Some(connection), place: Arc::clone(&place) };
        (transaction, TransactionHold { place, _turn: turn })
    }
}

const TAKEN: &str = "a transaction is not used once it was given back or dropped";

impl<DB: SqlDatabase> Deref for HandlerTransaction<DB> {
    type Target = DB::Connection;

    fn deref(&self) -> &DB::Connection {
        match &self.connection {
            Some(connection) => connection,
            None => unreachable!("{TAKEN}"),
        }
    }
}

impl<DB: SqlDatabase> DerefMut for HandlerTransaction<DB> {
    fn deref_mut(&mut self) -> &mut DB::Connection {
        match &mut self.connection {
            Some(connection) => connection,
            None => unreachable!("{TAKEN}"),
        }
    }
}

impl<DB: SqlDatabase> Drop for HandlerTransaction<DB> {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        let mut state = self.place.lock();
        if matches!(*state, State::Lent) {
            *state = State::Dropped(connection);
        }
        // Otherwise it closes here: the consumer has ended, or given up waiting.
    }
}

impl<DB: SqlDatabase> fmt::Debug for HandlerTransaction<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandlerTransaction").field("database", &DB::NAME).finish_non_exhaustive()
    }
}

/// Where a transaction that its handler has dropped is found.
struct Place<DB: SqlDatabase>(Mutex<State<DB>>);

enum State<DB: SqlDatabase> {
    /// The handler has it.
    Lent,
    Dropped(Guarded<DB>),
    /// Nobody takes it back any more.
    Over,
}

impl<DB: SqlDatabase> Place<DB> {
    fn lock(&self) -> MutexGuard<'_, State<DB>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The consumer's handle to a transaction that a handler is using. Dropping it rolls back, at the
/// latest when the handler drops the transaction.
pub struct TransactionHold<DB: SqlDatabase> {
    place: Arc<Place<DB>>,
    /// Where only one transaction at a time can write, its turn.
    _turn: Option<OwnedSemaphorePermit>,
}

impl<DB: SqlDatabase> TransactionHold<DB> {
    /// The connection of a transaction that was given back, if it is this one's.
    pub(crate) fn given_back(
        &self,
        mut transaction: HandlerTransaction<DB>,
    ) -> Option<Guarded<DB>> {
        if !Arc::ptr_eq(&self.place, &transaction.place) {
            return None;
        }
        transaction.connection.take()
    }

    /// The connection of a transaction that was dropped; none where somebody still has it.
    pub(crate) fn dropped(&self) -> Option<Guarded<DB>> {
        match std::mem::replace(&mut *self.place.lock(), State::Over) {
            State::Dropped(connection) => Some(connection),
            State::Lent | State::Over => None,
        }
    }
}

impl<DB: SqlDatabase> Drop for TransactionHold<DB> {
    fn drop(&mut self) {
        // A connection in there closes with its transaction.
        drop(self.dropped());
    }
}

impl<DB: SqlDatabase> fmt::Debug for TransactionHold<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionHold").field("database", &DB::NAME).finish_non_exhaustive()
    }
}
