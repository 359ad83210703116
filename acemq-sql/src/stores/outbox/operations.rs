//! Administration of the outbox: record states, retries and purging.

use std::{sync::Arc, time::Duration};

use acemq::Result;

use super::SqlOutbox;
use crate::{
    connection::{
        failure::{failed, failed_needing},
        rows::Rows,
    },
    database::SqlDatabase,
    sql::{outbox::OutboxSql, statement::Statement, time::micros},
};

const RETRY_BATCH_ROWS: usize = 1_000;

/// The state of an outbox record, from [`SqlOutbox::state_of`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordState {
    /// Waiting for a relay or for the next attempt.
    Waiting,
    /// Leased by a relay.
    Claimed,
    /// No attempts left.
    Exhausted,
    /// Confirmed by the broker.
    Published,
    /// Delayed, and not yet due.
    Scheduled,
}

impl<DB: SqlDatabase> SqlOutbox<DB> {
    /// Returns a record's state, or `None` if it was never committed or has been deleted.
    ///
    /// ```
    /// # use acemq_sql::{RecordState, SqlDatabase, SqlOutbox};
    /// # async fn example(outbox: SqlOutbox<impl SqlDatabase>) -> acemq::Result<()> {
    /// let is_out = outbox.state_of("order-1").await? == Some(RecordState::Published);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    pub async fn state_of(&self, id: &str) -> Result<Option<RecordState>> {
        Ok(self.select_states("look up a record", &[id]).await?.pop())
    }

    /// Returns the states of those of these records that exist, in no particular order.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn states_of(&self, ids: &[&str]) -> Result<Vec<RecordState>> {
        self.select_states("look up records", ids).await
    }

    async fn select_states(&self, operation: &str, ids: &[&str]) -> Result<Vec<RecordState>> {
        let rows = self.select(operation, |sql| by_ids(sql, &sql.state, ids)).await?;
        let states = rows.iter().filter_map(|row| row.integer(0)).map(|state| match state {
            0 => RecordState::Published,
            1 => RecordState::Exhausted,
            2 => RecordState::Claimed,
            4 => RecordState::Scheduled,
            _ => RecordState::Waiting,
        });
        Ok(states.collect())
    }

    /// Returns the time since the last publish, by the database's clock, or `None` if the table has
    /// no published record or no publish times.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn since_last_published(&self) -> Result<Option<Duration>> {
        let last = |sql: &OutboxSql| sql.last_published.as_ref().map(Statement::new);
        let age = self.select("find the last published record", last).await?.integer();
        Ok(age.map(|age| Duration::from_micros(age.max(0).unsigned_abs())))
    }

    /// Counts the records published more than `older_than` ago, which a purge would delete.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn published_count(&self, older_than: Duration) -> Result<u64> {
        let count = |sql: &OutboxSql| {
            Some(Statement::new(sql.purgeable.as_ref()?).integer(micros(older_than)))
        };
        Ok(self.select("count the published records", count).await?.count())
    }

    /// Like [`published_count`](Self::published_count), but reads at most `limit` rows.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn published_count_up_to(&self, older_than: Duration, limit: usize) -> Result<u64> {
        let count = |sql: &OutboxSql| {
            let count = Statement::new(sql.purgeable_up_to.as_ref()?).integer(micros(older_than));
            Some(count.limit(limit))
        };
        Ok(self.select("count the published records", count).await?.count())
    }

    /// Like [`purge_published`](acemq::outbox::OutboxStore::purge_published), but calls `progress` with the
    /// running total after each batch of up to 1,000 rows.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    ///
    /// # Cancellation
    /// Completed batches stay committed if the future is dropped. Call again to finish.
    #[doc(hidden)]
    pub async fn purge_published_with(
        &self,
        older_than: Duration,
        mut progress: impl FnMut(u64) + Send,
    ) -> Result<u64> {
        let operation = "purge published records";
        let purge =
            self.table.purge(operation, |sql| sql.purge.as_ref(), Some(older_than), &mut progress);
        let purged = purge.await?;
        self.purge_stamps(older_than, || progress(purged)).await?;
        Ok(purged)
    }

    /// Like [`retry_all`](acemq::outbox::OutboxStore::retry_all), but calls `progress` with the running
    /// total after each batch of up to 1,000 rows.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    ///
    /// # Cancellation
    /// Completed batches stay committed if the future is dropped. Call again to finish.
    #[doc(hidden)]
    pub async fn retry_all_with(&self, mut progress: impl FnMut(u64) + Send) -> Result<u64> {
        let context = || self.table.context("retry the exhausted records");
        let (mut session, sql) = self.table.prepared("retry the exhausted records").await?;
        let exhausted = Statement::new(&sql.exhausted).inlined();
        let ids = session.fetch(exhausted).await.map_err(failed(context))?.texts();
        let mut retried = 0;
        for ids in ids.chunks(RETRY_BATCH_ROWS) {
            let retry = Statement::new(&sql.retry).inlined().list(ids.to_vec());
            retried += session.run(retry).await.map_err(failed(context))?;
            progress(retried);
        }
        self.signal.wake();
        Ok(retried)
    }

    /// Deletes those of these records that are exhausted, in one statement, and returns their number. Unlike
    /// [`discard`](acemq::outbox::OutboxStore::discard), this keeps a record that was retried concurrently.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn discard_stuck(&self, ids: &[&str]) -> Result<u64> {
        self.change("discard exhausted records", |sql| &sql.discard_stuck, ids).await
    }

    /// Like [`discard`](acemq::outbox::OutboxStore::discard) for each id, in one statement. Returns the
    /// number of deleted records.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn discard_each(&self, ids: &[&str]) -> Result<u64> {
        self.change("discard records", |sql| &sql.discard, ids).await
    }

    /// Like [`retry`](acemq::outbox::OutboxStore::retry) for each id, in one statement. Returns the
    /// number of retried records.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn retry_each(&self, ids: &[&str]) -> Result<u64> {
        let retried = self.change("retry records", |sql| &sql.retry, ids).await?;
        self.signal.wake();
        Ok(retried)
    }

    /// Runs a statement on the rows with these ids, and returns how many it has changed.
    pub(super) async fn change(
        &self,
        operation: &str,
        statement: fn(&OutboxSql) -> &Arc<str>,
        ids: &[&str],
    ) -> Result<u64> {
        let (mut session, sql) = self.table.prepared(operation).await?;
        let Some(statement) = by_ids(&sql, statement(&sql), ids) else { return Ok(0) };
        session.run(statement.inlined()).await.map_err(failed(|| self.table.context(operation)))
    }

    /// Runs a query, if the table has the columns for it.
    pub(super) async fn select(
        &self,
        operation: &str,
        statement: impl FnOnce(&OutboxSql) -> Option<Statement> + Send,
    ) -> Result<Rows<DB>> {
        let (mut session, sql) = self.table.prepared(operation).await?;
        let Some(statement) = statement(&sql) else { return Ok(Rows::Sqlx(Vec::new())) };
        let rows = session.fetch(statement.inlined()).await;
        rows.map_err(failed_needing("SELECT", || self.table.context(operation)))
    }
}

/// The statement for those `ids` that the table can hold, if there are any.
pub(super) fn by_ids(sql: &OutboxSql, statement: &Arc<str>, ids: &[&str]) -> Option<Statement> {
    let ids: Vec<_> = ids.iter().filter(|id| sql.may_hold(id)).map(|&id| id.into()).collect();
    (!ids.is_empty()).then(|| Statement::new(statement).list(ids))
}
