//! Helpers for applications' tests.

use std::time::Duration;

use acemq::{Error, OutboxRecord, Result};

use super::{SqlOutbox, row};
use crate::{
    connection::failure::{failed, failed_needing},
    database::SqlDatabase,
    sql::{outbox::rows::ScheduledColumns, statement::Statement, time::micros},
    transaction::OpenTransaction,
};

/// SQLite's clock has milliseconds, so it stores a due time up to this much late, in microseconds.
const ROUNDING: i64 = 2_000;

impl<DB: SqlDatabase> SqlOutbox<DB> {
    /// Reads every record that a transaction can see, for a test of what a handler added. That
    /// includes published records, so do not call it on a large table.
    ///
    /// They are ordered by [`created_at`](OutboxRecord::created_at), which for a delayed record is
    /// its due time. See [`OutboxRecord::to_message`] for their payloads.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, a row is malformed, or on a database error.
    pub async fn records(
        &self,
        transaction: &mut impl OpenTransaction<DB>,
    ) -> Result<Vec<OutboxRecord>> {
        let connection = &mut transaction.connection();
        let sql = self.table.sql_on(connection).await?;
        let rows = connection.fetch(Statement::new(&sql.timers.records).inlined());
        let context = || self.table.context("read the records");
        let rows = rows.await.map_err(failed_needing("SELECT", context))?;
        let records = row::in_order(&sql, &rows, "");
        let unreadable = |error: &Error| Error::new(error.kind(), error.to_string());
        records.iter().map(|record| record.content().cloned().map_err(unreadable)).collect()
    }

    /// Makes every delayed record due `by` earlier, and wakes the relay. It is for tests, because
    /// pausing tokio's clock does not affect a database.
    ///
    /// Records keep their order. Those added afterwards have their full delay. The time by which a
    /// record becomes overdue counts towards its expiration.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    ///
    /// # Cancellation
    /// If the future is dropped, only the earliest records may have been changed.
    pub async fn fast_forward(&self, by: Duration) -> Result<()> {
        let operation = "fast-forward the delayed records";
        let context = || self.table.context(operation);
        self.adding.inspected(operation).await?;
        let (mut session, sql) = self.table.prepared(operation).await?;
        let scheduled = session.fetch(Statement::new(&sql.timers.scheduled).inlined()).await;
        for row in scheduled.map_err(failed(context))?.iter() {
            let id = row.text(ScheduledColumns::id).unwrap_or_default();
            let times = row.time(ScheduledColumns::due).zip(row.time(ScheduledColumns::now));
            let Some((due, now)) = times else { continue };
            let delay = micros(due.duration_since(now).unwrap_or_default()) - micros(by) - ROUNDING;
            let reschedule = Statement::new(&sql.timers.reschedule).inlined().text(id);
            session.run(reschedule.integer(delay)).await.map_err(failed(context))?;
        }
        self.wake();
        Ok(())
    }
}
