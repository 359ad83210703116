//! Administration of the idempotency table: counts and purging.

use acemq::Result;

use super::SqlIdempotency;
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    statement::Statement,
};

/// The number of keys in each state, from [`SqlIdempotency::counts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IdempotencyCounts {
    /// Handled and within the retention.
    pub confirmed: u64,
    /// Held by a consumer.
    pub claimed: u64,
    /// Claimed by a consumer that crashed or outlasted its lease. A purge deletes them.
    pub abandoned: u64,
    /// Handled and past the retention. A purge deletes them.
    pub expired: u64,
}

impl<DB: SqlDatabase> SqlIdempotency<DB> {
    /// Counts the keys in each state, by the database's clock. Scans the whole table.
    ///
    /// ```
    /// # use acemq_sql::{SqlDatabase, SqlIdempotency};
    /// # async fn example(store: SqlIdempotency<impl SqlDatabase>) -> acemq::Result<()> {
    /// println!("{} messages are being handled", store.counts().await?.claimed);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    pub async fn counts(&self) -> Result<IdempotencyCounts> {
        let rows = self.table.fetch("count the keys", |sql| Statement::new(&sql.counts)).await?;
        let mut counts = IdempotencyCounts::default();
        for row in &rows {
            let number = |column| DialectOf::<DB>::integer(row, column).unwrap_or_default();
            let (is_confirmed, is_expired) = (number(0) == 1, number(1) == 1);
            let count = match (is_confirmed, is_expired) {
                (true, false) => &mut counts.confirmed,
                (false, false) => &mut counts.claimed,
                (false, true) => &mut counts.abandoned,
                (true, true) => &mut counts.expired,
            };
            *count += number(2).unsigned_abs();
        }
        Ok(counts)
    }

    /// Like [`purge_expired`](acemq::IdempotencyStore::purge_expired), but calls `progress` with
    /// the running total after each batch of up to 1,000 rows.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    ///
    /// # Cancel safety
    /// Completed batches stay committed if the future is dropped. Call again to finish.
    pub async fn purge_expired_with(&self, progress: impl FnMut(u64) + Send) -> Result<u64> {
        self.table.purge("purge expired keys", |sql| &sql.purge, None, progress).await
    }
}
