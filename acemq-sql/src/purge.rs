//! Deletes old rows in batches.

use std::time::Duration;

use acemq::Result;
use tokio::time::{Instant, sleep};

use crate::{
    database::{Batch, SqlDatabase},
    failure::failed,
    statement::Statement,
    store_table::{StoreSql, StoreTable},
    time::micros,
};

/// How many rows one statement removes: it holds its locks briefly.
const REMOVED_A_STATEMENT: u32 = 1_000;

impl<DB: SqlDatabase, S: StoreSql<DB>> StoreTable<DB, S> {
    /// Removes rows by a change whose target comes first and, where there is one, an age then; and
    /// says how many they were, also after each batch.
    pub(crate) async fn purge(
        &self,
        doing: &str,
        purge: fn(&S) -> Option<&Batch>,
        older_than: Option<Duration>,
        mut progress: impl FnMut(u64) + Send,
    ) -> Result<u64> {
        let most = i64::from(REMOVED_A_STATEMENT);
        let what = || self.doing(doing);
        let aged = |statement: Statement| match older_than {
            Some(age) => statement.integer(micros(age)),
            None => statement,
        };
        let mut purged = 0;
        loop {
            let started = Instant::now();
            let (mut session, sql) = self.prepared(doing).await?;
            let Some(purge) = purge(&sql) else { return Ok(0) };
            let pick = purge.pick(most).map(aged);
            let Some(target) = session.target(pick, most).await.map_err(failed(what))? else {
                return Ok(purged);
            };
            let removed = session.run(aged(purge.change(target))).await.map_err(failed(what))?;
            purged += removed;
            progress(purged);
            if removed < REMOVED_A_STATEMENT.into() {
                return Ok(purged);
            }
            // Whoever waits for a lock or a connection has its turn: where there is one writer at
            // a time, none of the others would get in between.
            drop(session);
            sleep(started.elapsed()).await;
        }
    }
}
