//! Database-specific transaction behaviour.

use std::{sync::Arc, time::Duration};

use sqlx::error::DatabaseError;

use super::sharing::SharedTransactions;
use crate::sql::{
    checkpoints::CheckpointsSql,
    idempotency::{BatchClaimSql, ClaimSql, NewRows},
    statement::Statement,
};

/// The transaction behaviour that differs between databases.
pub trait TransactionDialect<DB: sqlx::Database>: SharedTransactions<DB> {
    /// Whether only one transaction can write at a time.
    const IS_SINGLE_WRITER: bool = false;

    /// Whether `advance_row` and `create_row` return the number of changed rows as a result.
    const SELECTS_COUNT: bool = false;

    /// Resets the session after a failed statement, and returns 1 if it is read-only.
    const AFTER_FAILURE: Option<&'static str> = None;

    /// Inserts a key as confirmed, and returns 1 if it was new. `retention` is in microseconds.
    /// The caller appends the tag, which may be empty.
    fn claim_row(
        sql: &ClaimSql,
        key: &str,
        token: String,
        retention: i64,
        wait: Duration,
    ) -> Statement;

    /// Inserts the absent keys in their order, and returns those. The caller adds the tags.
    fn claim_rows(sql: &BatchClaimSql, rows: NewRows<'_>, wait: Duration) -> Statement;

    /// Locks a key's row, and returns its `KeyColumns`.
    fn lock_row(sql: &ClaimSql, key: &str, wait: Duration) -> Statement;

    /// Advances the checkpoint of a stream and reader, to the last of `offsets`, if it is below the
    /// first. `sql` is [`CheckpointsSql::advance`] or its fenced form.
    fn advance_row(
        sql: &Arc<str>,
        reader: (&str, &str),
        offsets: (i64, i64),
        wait: Duration,
    ) -> Statement;

    /// Inserts a missing checkpoint, positioned before the first message.
    fn create_row(sql: &CheckpointsSql, reader: (&str, &str), wait: Duration) -> Statement;

    fn refusal(error: &dyn DatabaseError) -> Fault;
}

/// The effect of an error on a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Rolled back by a deadlock, a serialization failure, a schema change or a busy database.
    Conflict,
    /// A lock wait timed out.
    LockTimeout,
    /// The connection was lost, or the server gave up for a reason that the transaction may have
    /// caused. The transaction is rolled back, unless it was committing.
    Lost,
    /// The server is read-only, like a former primary after a failover.
    ReadOnly,
    /// The server lacks a quorum, disk space or connections. A commit's outcome is unknown.
    Unavailable,
    Other,
}
