//! Commits or rolls back a handler's transaction.

use std::error::Error as StdError;

use acemq::{CommitError, Error, ErrorKind};
use sqlx::Pool;

use super::{HandlerTransaction, TransactionHold, dialect::Fault, fault::causes};
use crate::{database::SqlDatabase, failure::failed, table::Table};

/// Commits the transaction that a handler returned.
pub(crate) async fn commit<DB: SqlDatabase>(
    hold: TransactionHold<DB>,
    transaction: HandlerTransaction<DB>,
    context: impl Fn() -> String,
) -> Result<(), CommitError> {
    let misused = |how: &str| {
        CommitError::RolledBack(Error::new(ErrorKind::Config, format!("{}: {how}", context())))
    };
    let Some(connection) = hold.take_returned(transaction) else {
        return Err(misused("the handler returned the transaction of another message"));
    };
    if connection.depth() > 1 {
        return Err(misused(
            "the handler left a savepoint open; commit or drop what `begin` returns",
        ));
    }
    // The check also fails if an error has aborted the transaction on PostgreSQL, which would
    // roll back on COMMIT and report success.
    match connection.commit_if_open().await {
        Ok(true) => Ok(()),
        Ok(false) => Err(misused(
            "the handler has ended the transaction with COMMIT, ROLLBACK or an implicit commit; \
             its writes may be partially committed",
        )),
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

/// Rolls back the transaction that a handler dropped.
pub(crate) async fn roll_back<DB: SqlDatabase>(hold: TransactionHold<DB>, table: &Table) {
    match hold.take_dropped() {
        Some(connection) => connection.recover().await,
        None => tracing::error!(
            %table,
            "a failed handler still holds its transaction; drop it to unblock the message and \
             free the pool connection"
        ),
    }
}

/// Whether the transaction failed for a transient reason, unrelated to its statements.
pub(crate) fn is_conflict<DB: SqlDatabase>(error: &(dyn StdError + 'static)) -> bool {
    Fault::behind::<DB>(error) != Fault::Other
}

/// Whether a handler failed only because others held the rows or the connections that it needed,
/// or because the server is unavailable.
pub(crate) fn is_contention<DB: SqlDatabase>(
    error: &(dyn StdError + 'static),
    pool: &Pool<DB>,
) -> bool {
    // sqlx reports an unreachable database in the same way, and that may be another pool's.
    let is_exhausted = pool.size() >= pool.options().get_max_connections();
    let timed_out =
        causes(error).any(|it| matches!(it.downcast_ref(), Some(sqlx::Error::PoolTimedOut)));
    matches!(Fault::behind::<DB>(error), Fault::Conflict | Fault::LockTimeout)
        || Fault::behind::<DB>(error) == Fault::Unavailable
        || (timed_out && is_exhausted)
}
