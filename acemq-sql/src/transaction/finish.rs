//! Commits or rolls back a handler's transaction.

use std::error::Error as StdError;

use acemq::{CommitError, Error, ErrorKind};
use sqlx::Pool;

use super::{
    HandlerTransaction, TransactionHold,
    dialect::{Fault, causes},
};
use crate::{database::SqlDatabase, failure::failed, table::Table};

/// Commits what a handler gave back.
pub(crate) async fn commit<DB: SqlDatabase>(
    hold: TransactionHold<DB>,
    transaction: HandlerTransaction<DB>,
    doing: impl Fn() -> String,
) -> Result<(), CommitError> {
    let misused = |how: &str| {
        CommitError::RolledBack(Error::new(ErrorKind::Config, format!("{}: {how}", doing())))
    };
    let Some(mut connection) = hold.given_back(transaction) else {
        return Err(misused("the handler returned the transaction of another message"));
    };
    if connection.depth() > 1 {
        return Err(misused(
            "the handler left a savepoint open; commit or drop what `begin` returns",
        ));
    }
    // The question fails where a statement has failed and PostgreSQL has given the transaction up:
    // it would answer the COMMIT by rolling back, and call that a success.
    match connection.before_commit().await {
        Ok(true) => {}
        Ok(false) => {
            return Err(misused(
                "the handler has ended the transaction with COMMIT, ROLLBACK or an implicit \
                 commit; its writes may be partially committed",
            ));
        }
        Err(cause) => return Err(CommitError::RolledBack(failed(&doing)(cause))),
    }
    connection.commit().await.map_err(|cause| refused::<DB>(cause, &doing))
}

/// What a commit that failed has left behind.
pub(crate) fn refused<DB: SqlDatabase>(
    cause: sqlx::Error,
    doing: impl FnOnce() -> String,
) -> CommitError {
    let outcome = match Fault::of::<DB>(&cause) {
        Fault::Lost => CommitError::Unknown,
        Fault::Conflict | Fault::LockTimeout | Fault::ReadOnly | Fault::Other => {
            CommitError::RolledBack
        }
    };
    outcome(failed(doing)(cause))
}

/// Rolls back what a handler did not give back.
pub(crate) async fn roll_back<DB: SqlDatabase>(hold: TransactionHold<DB>, table: &Table) {
    match hold.dropped() {
        Some(connection) => connection.recover().await,
        None => tracing::error!(
            %table,
            "a failed handler still holds its transaction; drop it to unblock the message and \
             free the pool connection"
        ),
    }
}

/// Whether the database has undone or lost a transaction, rather than refused what was done in it.
pub(crate) fn is_conflict<DB: SqlDatabase>(error: &(dyn StdError + 'static)) -> bool {
    match Fault::behind::<DB>(error) {
        Fault::Conflict | Fault::LockTimeout | Fault::Lost | Fault::ReadOnly => true,
        Fault::Other => false,
    }
}

/// Whether a handler failed only because others held the rows or the connections that it needed.
pub(crate) fn is_contention<DB: SqlDatabase>(
    error: &(dyn StdError + 'static),
    pool: &Pool<DB>,
) -> bool {
    // sqlx reports an unreachable database in the same way, and that may be another pool's.
    let is_exhausted = pool.size() >= pool.options().get_max_connections();
    let timed_out =
        causes(error).any(|it| matches!(it.downcast_ref(), Some(sqlx::Error::PoolTimedOut)));
    matches!(Fault::behind::<DB>(error), Fault::Conflict | Fault::LockTimeout)
        || (timed_out && is_exhausted)
}
