//! The life cycle of a handler's or saga step's transaction, for every store and source.
//!
//! 1. [`Transactions::open`] waits for the store's turn to write.
//! 2. [`Opening::connect`] takes a connection, on which the store begins and runs its claim. If that
//!    fails, [`Opening::recover`] decides whether to try again.
//! 3. [`Opening::lend`] passes the transaction to the handler.
//! 4. The consumer calls [`commit`] if the handler returns it, and [`roll_back`] if the handler drops it.
//!
//! If the consumer is gone, closing the connection rolls back. The connection never returns to its pool
//! while the transaction is open.

use std::{error::Error as StdError, sync::Arc, time::Duration};

use acemq::{Error, ErrorKind, Result, consume::CommitError};
use sqlx::Pool;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    lending::{Lender, lend},
    owned::OwnedTransaction as _,
    source::TransactionSource,
};
#[cfg(feature = "_postgres")]
use crate::connection::location::Location;
use crate::{
    connection::failure::failed,
    database::{
        Dialect as _, DialectOf, SqlDatabase,
        fault::{AllowedForPool, Inaccessible},
        transaction::{Fault, TransactionDialect as _},
    },
    sql::table::Table,
    store_table::{StoreSql, StoreTable},
};

/// Bounds the retries after a deadlock, a serialization failure, a failover or a lost connection.
const MAX_RETRIES: usize = 3;

/// A store's supply of transactions.
#[derive(Clone)]
pub(crate) struct Transactions<D> {
    pub(crate) source: D,
    /// On a single-writer database, the store's clones queue here instead of polling for its lock.
    write_lock: Option<Arc<Semaphore>>,
}

impl<D> Transactions<D> {
    pub(crate) fn new<DB: SqlDatabase>(source: D) -> Self {
        let write_lock = DialectOf::<DB>::IS_SINGLE_WRITER.then(|| Arc::new(Semaphore::new(1)));
        Self { source, write_lock }
    }

    /// Waits for the turn to write, which lasts until the permit is dropped.
    pub(crate) async fn write_permit(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        Arc::clone(self.write_lock.as_ref()?).acquire_owned().await.ok()
    }

    /// Fails unless a driver's pool reaches the store's table. The check has a transaction of its own,
    /// because its query would keep a saga step from choosing an isolation level.
    pub(crate) async fn check<DB: SqlDatabase, S: StoreSql<DB>>(
        &self,
        table: &StoreTable<DB, S>,
    ) -> Result<()>
    where
        D: TransactionSource<DB>,
    {
        // `Opening::connect` cannot inspect the table, because a driver has no connection by then.
        if !D::IS_DRIVER || (table.has_checked_driver() && table.cached_sql().is_some()) {
            return Ok(());
        }
        // Boxed, so that the future of every claim does not carry room for it.
        Box::pin(async {
            let context = || table.context("begin a transaction");
            #[cfg(feature = "_postgres")]
            Location::learn(table.pool()).await;
            let mut connection =
                self.source.acquire(table.pool(), None).await.map_err(failed(context))?;
            connection.begin().await.map_err(failed(context))?;
            let checked = table.sql_on(&mut connection.link()).await;
            connection.roll_back().await;
            checked.map(drop)
        })
        .await
    }

    /// Prepares for a handler that is cancelled after `timeout`. `context` starts the error messages.
    pub(crate) async fn open<'a, DB: SqlDatabase, S: StoreSql<DB>>(
        &'a self,
        table: &'a StoreTable<DB, S>,
        timeout: Option<Duration>,
        context: &'a Context<'a>,
    ) -> Result<Opening<'a, DB, S, D>>
    where
        D: TransactionSource<DB>,
    {
        self.check(table).await?;
        let write_permit = self.write_permit().await;
        Ok(Opening { table, source: &self.source, timeout, context, write_permit, retries: 0 })
    }
}

type Context<'a> = dyn Fn() -> String + Sync + 'a;

/// A store's attempts to begin one transaction.
pub(crate) struct Opening<'a, DB: SqlDatabase, S: StoreSql<DB>, D> {
    table: &'a StoreTable<DB, S>,
    source: &'a D,
    timeout: Option<Duration>,
    context: &'a Context<'a>,
    write_permit: Option<OwnedSemaphorePermit>,
    retries: usize,
}

/// What follows a failed claim.
pub(crate) enum Recovery {
    Retry,
    /// Another transaction holds the row's lock.
    InProgress,
}

impl<DB: SqlDatabase, S: StoreSql<DB>, D: TransactionSource<DB>> Opening<'_, DB, S, D> {
    /// Returns a connection whose transaction has not begun, and the store's statements.
    pub(crate) async fn connect(&self) -> Result<(D::Owned, Arc<S>)> {
        let connection = self.source.acquire(self.table.pool(), self.timeout).await;
        let mut connection = connection.map_err(failed(self.context))?;
        let sql = self.table.sql_on(&mut connection.link()).await?;
        Ok((connection, sql))
    }

    /// Rolls back a failed claim, or closes its connection.
    pub(crate) async fn recover(
        &mut self,
        connection: D::Owned,
        error: sqlx::Error,
    ) -> Result<Recovery> {
        match connection.recover_from(&error).await {
            Fault::LockTimeout => Ok(Recovery::InProgress),
            Fault::Conflict | Fault::ReadOnly | Fault::Lost if self.retries < MAX_RETRIES => {
                self.retries += 1;
                Ok(Recovery::Retry)
            }
            _ => Err(failed(self.context)(error)),
        }
    }

    /// Splits the open transaction into the handler's part and the consumer's.
    pub(crate) async fn lend(self, connection: D::Owned) -> Result<(D::Transaction, D::Hold)> {
        self.lend_with(connection, |_| {}).await
    }

    /// Like [`lend`](Self::lend), and lets `keep` fill in the consumer's part.
    pub(crate) async fn lend_with(
        self,
        mut connection: D::Owned,
        keep: impl FnOnce(&mut Lender<D::Owned>),
    ) -> Result<(D::Transaction, D::Hold)> {
        connection.before_handler().await.map_err(failed(self.context))?;
        let (loan, mut lender) = lend(connection, self.write_permit);
        keep(&mut lender);
        Ok(D::wrap(loan, lender))
    }
}

/// Takes back the transaction that a handler or step returned. `borrower` says which, for errors.
pub(crate) fn take_back<DB: SqlDatabase, D: TransactionSource<DB>>(
    hold: &D::Hold,
    mut transaction: D::Transaction,
    borrower: &str,
    context: impl Fn() -> String,
) -> Result<D::Owned, CommitError> {
    let misused = |how: &str| CommitError::RolledBack(misuse(context(), borrower, how));
    let Some(mut connection) = D::lender(hold).take_returned(D::loan(&mut transaction)) else {
        return Err(misused(&format!("returned another {borrower}'s transaction")));
    };
    if connection.depth() > 1 {
        return Err(misused("left a savepoint open; commit or drop what `begin` returns"));
    }
    Ok(connection)
}

/// The error for a transaction that its handler or step has ended itself.
pub(crate) fn already_ended(context: String, borrower: &str) -> Error {
    let how = "has ended the transaction with COMMIT, ROLLBACK or an implicit commit; its writes \
               may be partially committed";
    misuse(context, borrower, how)
}

fn misuse(context: String, borrower: &str, how: &str) -> Error {
    Error::new(ErrorKind::Config, format!("{context}: the {borrower} {how}"))
}

/// Commits the transaction that a handler returned, or awaits `on_ended` if the handler has ended it.
pub(crate) async fn commit<DB: SqlDatabase, D: TransactionSource<DB>>(
    hold: &D::Hold,
    transaction: D::Transaction,
    context: impl Fn() -> String,
    on_ended: impl Future<Output = ()>,
) -> Result<(), CommitError> {
    let connection = take_back::<DB, D>(hold, transaction, "handler", &context)?;
    // The check also fails if an error has aborted the transaction on PostgreSQL, which would
    // roll back on COMMIT and report success.
    match connection.commit_if_open().await {
        Ok(true) => Ok(()),
        Ok(false) => {
            on_ended.await;
            Err(CommitError::RolledBack(already_ended(context(), "handler")))
        }
        Err(cause) => Err(commit_error::<DB>(cause, &context)),
    }
}

/// Classifies a failed commit as rolled back or of unknown outcome.
pub(crate) fn commit_error<DB: SqlDatabase>(
    cause: sqlx::Error,
    context: impl FnOnce() -> String,
) -> CommitError {
    let outcome = match Fault::of::<DB>(&cause) {
        Fault::Lost | Fault::Unavailable => CommitError::Unknown,
        Fault::Conflict | Fault::LockTimeout | Fault::ReadOnly | Fault::Other => {
            CommitError::RolledBack
        }
    };
    outcome(failed(context)(cause))
}

/// Rolls back the transaction that a handler dropped. Returns whether its connection was lost.
pub(crate) async fn roll_back<DB: SqlDatabase, D: TransactionSource<DB>>(
    hold: D::Hold,
    table: &Table,
) -> bool {
    let Some(connection) = take_dropped::<DB, D>(&hold, table) else { return false };
    connection.recover().await
}

pub(crate) fn take_dropped<DB: SqlDatabase, D: TransactionSource<DB>>(
    hold: &D::Hold,
    table: &Table,
) -> Option<D::Owned> {
    let connection = D::lender(hold).close();
    if connection.is_none() {
        tracing::error!(
            %table,
            "a failed handler or step still holds its transaction; drop it to free its locks and \
             the pool connection"
        );
    }
    connection
}

/// Whether the transaction failed for a transient reason, unrelated to its statements.
pub(crate) fn is_conflict<DB: SqlDatabase, D: TransactionSource<DB>>(
    error: &(dyn StdError + 'static),
) -> bool {
    D::fault(error) != Fault::Other
}

/// Whether a handler failed only because others held the rows or the connections that it needed,
/// or because the server or one of our tables is unavailable to everybody.
pub(crate) fn is_contention<DB: SqlDatabase, D: TransactionSource<DB>>(
    error: &(dyn StdError + 'static),
    source: &D,
    pool: &Pool<DB>,
) -> bool {
    matches!(D::fault(error), Fault::Conflict | Fault::LockTimeout | Fault::Unavailable)
        || Inaccessible::is_behind(error)
        // The privileges of another user do not tell whether every handler is refused.
        || AllowedForPool::behind(error).is_some_and(|other| other.user != DialectOf::<DB>::user(pool))
        || source.is_exhausted(pool, error)
}
