//! Recurring messages in the in-memory outbox.

use std::time::SystemTime;

use super::{MemoryOutboxStore, rows::RecordRow};
use crate::{
    error::Result,
    outbox::{record::OutboxRecord, recurring::RecurringStore},
};

impl RecurringStore for MemoryOutboxStore {
    async fn current_time(&self) -> Result<SystemTime> {
        Ok(self.clock.now())
    }

    async fn ids_between(&self, first: &str, last: &str) -> Result<Vec<String>> {
        let rows = self.rows.lock();
        Ok(rows.by_id.keys().filter(|id| (first..=last).contains(&id.as_str())).cloned().collect())
    }

    async fn occurrence(&self, id: &str) -> Result<Option<OutboxRecord>> {
        Ok(self.rows.lock().by_id.get(id).map(|row| row.record.clone()))
    }

    async fn replace(&self, ids: &[String], record: Option<&OutboxRecord>) -> Result<()> {
        let mut rows = self.rows.lock();
        for id in ids {
            if rows.by_id.get(id).is_some_and(RecordRow::is_delayed) {
                rows.remove(id);
            }
        }
        rows.add_all(record.cloned().as_slice(), self.clock.now()).map(drop)
    }
}
