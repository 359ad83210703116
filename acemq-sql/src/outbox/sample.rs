//! Reads a relay's gauges.

use std::time::Duration;

use acemq::{Result, outbox::OutboxSample};

use super::SqlOutbox;
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    failure::failed_needing,
    statement::Statement,
};

impl<DB: SqlDatabase> SqlOutbox<DB> {
    pub(super) async fn sample_rows(&self, limit: u64) -> Result<OutboxSample> {
        let operation = "sample the records";
        let (mut session, sql) = self.table.prepared(operation).await?;
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let rows = session.fetch(Statement::new(&sql.sample).inlined().integer(limit)).await;
        let rows = rows.map_err(failed_needing("SELECT", || self.table.context(operation)))?;
        // The age is negative if the writer's clock was ahead of the database's.
        let number = |column| {
            let number = DialectOf::<DB>::integer(rows.first()?, column)?;
            Some(number.max(0).unsigned_abs())
        };
        let mut sample = OutboxSample::default();
        sample.backlog = number(0).unwrap_or_default();
        sample.oldest = number(1).map(Duration::from_micros);
        sample.stuck = number(2).unwrap_or_default();
        sample.scheduled = number(3).unwrap_or_default();
        Ok(sample)
    }
}
