//! Deletes old rows in batches.

use std::time::Duration;

use acemq::Result;
use tokio::time::{Instant, sleep};

use super::{StoreSql, StoreTable};
use crate::{
    connection::failure::failed,
    database::SqlDatabase,
    sql::{
        statement::{Batch, Statement},
        time::micros,
    },
};

/// Small, so that each statement holds its locks briefly.
const BATCH_ROWS: u32 = 1_000;

impl<DB: SqlDatabase, S: StoreSql<DB>> StoreTable<DB, S> {
    /// Deletes rows in batches, and returns their number. `older_than` becomes the statement's
    /// `$2`, and `progress` gets the running total after each batch.
    pub(crate) async fn purge(
        &self,
        operation: &str,
        purge: fn(&S) -> Option<&Batch>,
        older_than: Option<Duration>,
        mut progress: impl FnMut(u64) + Send,
    ) -> Result<u64> {
        let limit = i64::from(BATCH_ROWS);
        let context = || self.context(operation);
        let aged = |statement: Statement| match older_than {
            Some(age) => statement.integer(micros(age)),
            None => statement,
        };
        let mut purged = 0;
        loop {
            let started = Instant::now();
            let (mut session, sql) = self.prepared(operation).await?;
            let Some(purge) = purge(&sql) else { return Ok(0) };
            let pick = purge.pick(limit).map(aged);
            let Some(target) = session.target(pick, limit).await.map_err(failed(context))? else {
                return Ok(purged);
            };
            let removed = session.run(aged(purge.change(target))).await.map_err(failed(context))?;
            acemq::report_purged(removed);
            purged += removed;
            progress(purged);
            if removed < BATCH_ROWS.into() {
                return Ok(purged);
            }
            // Yields the connection and the locks. On SQLite, other writers would otherwise starve.
            drop(session);
            sleep(started.elapsed()).await;
        }
    }
}
