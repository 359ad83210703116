//! Commits or rolls back a handler's transaction.

use std::error::Error as StdError;

use acemq::{CommitError, Error, ErrorKind};
use sqlx::Pool;

use super::{owned::OwnedTransaction as _, source::TransactionSource};
use crate::{
    connection::failure::failed,
    database::{SqlDatabase, transaction::Fault},
    sql::table::Table,
};

/// Commits the transaction that a handler returned.
pub(crate) async fn commit<DB: SqlDatabase, D: TransactionSource<DB>>(
    hold: D::Hold,
    transaction: D::Transaction,
    context: impl Fn() -> String,
) -> Result<(), CommitError> {
    let misused = |how: &str| {
        CommitError::RolledBack(Error::new(ErrorKind::Config, format!("{}: {how}", context())))
    };
    let Some(mut connection) = D::take_returned(&hold, transaction) else {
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

/// Rolls back the transaction that a handler dropped. Returns whether its connection was lost.
pub(crate) async fn roll_back<DB: SqlDatabase, D: TransactionSource<DB>>(
    hold: D::Hold,
    table: &Table,
) -> bool {
    let Some(connection) = D::take_dropped(&hold) else {
        tracing::error!(
            %table,
            "a failed handler or step still holds its transaction; drop it to free its locks and \
             the pool connection"
        );
        return false;
    };
    connection.recover().await
}

/// Whether the transaction failed for a transient reason, unrelated to its statements.
pub(crate) fn is_conflict<DB: SqlDatabase, D: TransactionSource<DB>>(
    error: &(dyn StdError + 'static),
) -> bool {
    D::fault(error) != Fault::Other
}

/// Whether a handler failed only because others held the rows or the connections that it needed,
/// or because the server is unavailable.
pub(crate) fn is_contention<DB: SqlDatabase, D: TransactionSource<DB>>(
    error: &(dyn StdError + 'static),
    source: &D,
    pool: &Pool<DB>,
) -> bool {
    matches!(D::fault(error), Fault::Conflict | Fault::LockTimeout | Fault::Unavailable)
        || source.is_exhausted(pool, error)
}
