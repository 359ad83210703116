//! Reads records with their content, without claiming them.

use std::sync::Arc;

use acemq::{OutboxRecord, Result};

use super::{SqlOutbox, operations::by_ids, row};
use crate::{
    connection::{failure::failed_needing, rows::RowRef},
    database::SqlDatabase,
    sql::outbox::{
        OutboxSql,
        rows::{EntryColumns, RecordColumns},
    },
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

impl OutboxEntry {
    /// Reads the [`EntryColumns`].
    pub(crate) fn read<DB: SqlDatabase>(sql: &OutboxSql, row: RowRef<'_, DB>) -> Self {
        let id = row.text(RecordColumns::id).unwrap_or_default();
        let created_at = row::created_at(sql, row, RecordColumns::created_at);
        Self {
            attempts: row::attempts(row, RecordColumns::attempts),
            last_error: row.text(EntryColumns::last_error),
            record: row::content(sql, row, id.clone(), created_at),
            id,
        }
    }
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
        self.read_entries(|sql| &sql.entries, ids).await
    }

    /// Like [`entries`](Self::entries), but each record has an empty body.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn entries_without_bodies(&self, ids: &[&str]) -> Result<Vec<OutboxEntry>> {
        self.read_entries(|sql| &sql.entries_without_bodies, ids).await
    }

    async fn read_entries(
        &self,
        query: fn(&OutboxSql) -> &Arc<str>,
        ids: &[&str],
    ) -> Result<Vec<OutboxEntry>> {
        let (mut session, sql) = self.table.prepared("read records").await?;
        let Some(query) = by_ids(&sql, query(&sql), ids) else { return Ok(Vec::new()) };
        let rows = session.fetch(query.inlined()).await;
        let rows = rows.map_err(failed_needing("SELECT", || self.table.context("read records")))?;
        Ok(rows.iter().map(|row| OutboxEntry::read(&sql, row)).collect())
    }
}
