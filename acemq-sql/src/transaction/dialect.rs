//! Database-specific transaction behaviour.

use std::{future::Future, sync::Arc, time::Duration};

use sqlx::error::DatabaseError;

use super::sharing::SharedTransactions;
use crate::{checkpoints::sql::CheckpointsSql, link::Link, statement::Statement};

/// The transaction behaviour that differs between databases.
pub trait TransactionDialect<DB: sqlx::Database>: SharedTransactions<DB> {
    /// Whether only one transaction can write at a time.
    const IS_SINGLE_WRITER: bool = false;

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

    /// Locks a key's row. Returns its state, 1 if it has expired, and its tag.
    fn lock_row(sql: &ClaimSql, key: &str, wait: Duration) -> Statement;

    /// Advances the checkpoint of a stream and reader, if `offset` is higher.
    fn advance_row(
        sql: &CheckpointsSql,
        reader: (&str, &str),
        offset: i64,
        wait: Duration,
    ) -> Statement;

    /// Inserts a missing checkpoint, positioned before the first message.
    fn create_row(sql: &CheckpointsSql, reader: (&str, &str), wait: Duration) -> Statement;

    /// Runs `advance_row` or `create_row`, and returns whether it affected a row.
    fn changes_one(
        connection: &mut Link<'_, DB>,
        statement: Statement,
    ) -> impl Future<Output = sqlx::Result<bool>> + Send;

    fn refusal(error: &dyn DatabaseError) -> Fault;
}

/// The statements of a claim in a transaction.
#[derive(Debug)]
pub struct ClaimSql {
    /// For [`TransactionDialect::claim_row`].
    pub(crate) insert: Arc<str>,
    /// For [`TransactionDialect::lock_row`].
    pub(crate) select: Arc<str>,
    /// `$1` key, `$2` retention in microseconds, `$3` tag or empty. Confirms a row that is already locked.
    pub(crate) confirm: Arc<str>,
    pub(crate) batch: BatchClaimSql,
}

/// The statements that claim several keys.
#[derive(Debug)]
pub struct BatchClaimSql {
    /// For [`TransactionDialect::claim_rows`].
    pub(crate) insert: Arc<str>,
    /// `$1` keys. Returns those that are confirmed and have not expired, with their tags.
    pub(crate) confirmed: Arc<str>,
}

/// The rows of a batch's claim.
#[derive(Debug)]
pub struct NewRows<'a> {
    pub(crate) keys: Vec<String>,
    pub(crate) state: &'a str,
    pub(crate) token: &'a str,
    /// How long until they expire, in microseconds.
    pub(crate) span: i64,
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
