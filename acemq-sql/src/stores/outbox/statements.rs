//! The SQL that adds a record, for a database client without a driver.

use acemq::{Error, ErrorKind, OutboxRecord, Result};

use super::SqlOutbox;
use crate::{
    database::{Dialect as _, DialectOf, SqlDatabase},
    sql::outbox::stamps::stamped_by,
};

/// A statement that adds a record, for a database client other than `sqlx`. All values are text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordStatement {
    /// The SQL, with placeholders `$1`, `$2`, … (`?` on MySQL and MariaDB).
    pub sql: String,
    /// The values in the placeholders' order.
    pub values: Vec<String>,
}

impl<DB: SqlDatabase> SqlOutbox<DB> {
    /// Returns the statements that add a record, and tells the relay to expect it. A client without a
    /// driver runs them in your transaction, in this order.
    ///
    /// There are two for a record with an ordering key on MySQL, MariaDB and SQLite, and otherwise one.
    ///
    /// Call this before opening the transaction. The first call validates the tables on a pooled
    /// connection, and times out if the transaction holds the only one.
    ///
    /// The record gets its time when the statements run. Unlike [`add`](Self::add), they ignore a known
    /// id without comparing destinations, so give each message its own id. On MySQL and MariaDB, they
    /// need the privilege `UPDATE (id)`, which `add` does not.
    ///
    /// # Errors
    /// See [`add`](Self::add).
    pub async fn statements(&self, record: &OutboxRecord) -> Result<Vec<RecordStatement>> {
        let sql = match self.adding.cached_sql() {
            Some(sql) => sql,
            None => self.adding.inspected("inspect the table").await?,
        };
        if stamped_by(record).is_some() && self.stamps.cached_sql().is_none() {
            self.stamps.inspected("inspect the table").await?;
        }
        let statements = sql.for_client::<DB::Dialect>(record)?;
        self.announce(record);
        let statement = |(sql, values): (String, _)| RecordStatement {
            sql: DialectOf::<DB>::placeholders(&sql).into_owned(),
            values,
        };
        Ok(statements.into_iter().map(statement).collect())
    }

    /// Like [`statements`](Self::statements), where one `INSERT` is enough: on PostgreSQL, and for a
    /// record without an ordering key.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] if the record needs two statements. Otherwise see [`add`](Self::add).
    pub async fn statement(&self, record: &OutboxRecord) -> Result<RecordStatement> {
        let Ok([statement]) = <[_; 1]>::try_from(self.statements(record).await?) else {
            let text = format!(
                "{}: a record with an ordering key takes two statements on {}; run each of \
                 `outbox.statements(&record).await?` instead",
                self.table.context(&format!("add record {}", record.id())),
                DB::NAME
            );
            return Err(Error::new(ErrorKind::Unsupported, text));
        };
        Ok(statement)
    }
}
