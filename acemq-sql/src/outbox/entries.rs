//! Reads records with their content, without claiming them.

use acemq::{OutboxRecord, Result};

use super::{SqlOutbox, row};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    failure::failed_needing,
    link::Row,
    statement::Statement,
};

/// A row of the outbox table, from [`SqlOutbox::entries`].
#[derive(Debug)]
#[non_exhaustive]
pub struct OutboxEntry {
    /// The record's id, which is the message id.
    pub id: String,
    /// How many attempts have failed.
    pub attempts: u32,
    /// The error of the last failed attempt.
    pub last_error: Option<String>,
    /// The destination, headers and body, or the reason why a relay cannot read them.
    pub record: Result<OutboxRecord>,
}

impl<DB: SqlDatabase> SqlOutbox<DB> {
    /// Reads the records with these ids, in any state and in no particular order.
    ///
    /// Unknown ids are left out. No row is locked or changed. All bodies are read into memory, so
    /// pass few ids at a time.
    ///
    /// ```
    /// # use acemq_sql::{SqlDatabase, SqlOutbox};
    /// # async fn example(outbox: SqlOutbox<impl SqlDatabase>) -> acemq::Result<()> {
    /// for entry in outbox.entries(&["order-17"]).await? {
    ///     println!("{} bytes, last error: {:?}", entry.record?.body().len(), entry.last_error);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    pub async fn entries(&self, ids: &[&str]) -> Result<Vec<OutboxEntry>> {
        let (mut session, sql) = self.table.prepared("read records").await?;
        let ids: Vec<_> = ids.iter().filter(|id| sql.may_hold(id)).map(|&id| id.into()).collect();
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let rows = session.fetch(Statement::new(&sql.entries).inlined().list(ids)).await;
        let rows = rows.map_err(failed_needing("SELECT", || self.table.context("read records")))?;
        let entry = |row: &DB::Row| {
            let id = DialectOf::<DB>::text(row, 0).unwrap_or_default();
            let created_at = row::created_at::<DB>(&sql, Row::Sqlx(row), 7);
            OutboxEntry {
                attempts: row::attempts::<DB>(Row::Sqlx(row), 8),
                last_error: DialectOf::<DB>::text(row, sqlx::Row::len(row) - 1),
                record: row::content::<DB>(&sql, Row::Sqlx(row), id.clone(), created_at),
                id,
            }
        };
        Ok(rows.iter().map(entry).collect())
    }
}
