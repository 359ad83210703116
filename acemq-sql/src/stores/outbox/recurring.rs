//! The `RecurringStore` implementation.

use std::time::SystemTime;

use acemq::{Error, ErrorKind, OutboxRecord, Result, recurring::RecurringStore};

use super::SqlOutbox;
use crate::{
    connection::failure::failed,
    database::SqlDatabase,
    sql::{outbox::OutboxSql, statement::Statement},
    transaction::{guarded::Guarded, owned::OwnedTransaction as _},
};

const OPERATION: &str = "store a recurring message";

impl<DB: SqlDatabase> RecurringStore for SqlOutbox<DB> {
    async fn current_time(&self) -> Result<SystemTime> {
        let now = |sql: &OutboxSql| Statement::new(&sql.timers.now);
        let rows = self.table.fetch(OPERATION, now).await?;
        rows.time().ok_or_else(|| {
            let context = self.table.context(OPERATION);
            Error::new(ErrorKind::Store, format!("{context}: the database returned no time"))
        })
    }

    async fn ids_between(&self, first: &str, last: &str) -> Result<Vec<String>> {
        if !self.adding.inspected(OPERATION).await?.may_hold(first) {
            let text = format!(
                "{}: column id holds UUIDs, but an occurrence has an id such as {first}; change \
                 the column to text",
                self.table.context(OPERATION)
            );
            return Err(Error::new(ErrorKind::Config, text));
        }
        let ids = |sql: &OutboxSql| Statement::new(&sql.timers.ids_between).text(first).text(last);
        Ok(self.table.fetch(OPERATION, ids).await?.texts())
    }

    async fn occurrence(&self, id: &str) -> Result<Option<OutboxRecord>> {
        // An unreadable row must not prevent its own replacement.
        Ok(self.entries(&[id]).await?.pop().and_then(|entry| entry.record.ok()))
    }

    async fn replace(&self, ids: &[String], record: Option<&OutboxRecord>) -> Result<()> {
        let context = || self.table.context(OPERATION);
        let mut connection = Guarded::open(self.table.pool()).await.map_err(failed(context))?;
        connection.begin().await.map_err(failed(context))?;
        let replaced = async {
            for id in ids {
                self.cancel_on(&mut connection.link(), id).await?;
            }
            self.insert(&mut connection.link(), record.cloned().as_slice()).await
        };
        match replaced.await {
            Ok(()) => connection.commit().await.map_err(failed(context)),
            Err(error) => {
                connection.recover().await;
                Err(error)
            }
        }
    }
}
