//! Shared rate limits, as rows of the idempotency table.

use std::{sync::Arc, time::Duration};

use acemq::{Error, ErrorKind, Result, idempotency::RateLimitStore};

use super::SqlIdempotency;
use crate::{
    connection::failure::failed,
    database::{DialectOf, SqlDatabase, transaction::TransactionDialect as _},
    sql::{
        idempotency::{IdempotencySql, rate_limit::KEY_PREFIX},
        statement::Statement,
        time::micros,
    },
    transaction::source::TransactionSource,
};

impl<DB: SqlDatabase, D: TransactionSource<DB>> RateLimitStore for SqlIdempotency<DB, D> {
    async fn reserve_start(
        &self,
        name: &str,
        interval: Duration,
        within: Duration,
    ) -> Result<Option<Duration>> {
        let operation = format!("reserve a start of rate limit {name:?}");
        self.check_may_write(&operation)?;
        self.query_limit(&operation, name, |sql| &sql.rate_limit.reserve, &[interval, within]).await
    }

    async fn delay_start(&self, name: &str, delay: Duration) -> Result<()> {
        let operation = format!("pause rate limit {name:?}");
        self.check_may_write(&operation)?;
        self.query_limit(&operation, name, |sql| &sql.rate_limit.delay, &[delay]).await.map(drop)
    }

    async fn next_start_in(&self, name: &str) -> Result<Duration> {
        let operation = format!("read rate limit {name:?}");
        let wait = self.query_limit(&operation, name, |sql| &sql.until_next_start, &[]).await?;
        Ok(wait.unwrap_or_default())
    }
}

impl<DB: SqlDatabase, D: TransactionSource<DB>> SqlIdempotency<DB, D> {
    /// Runs a statement on a limit's row, and returns the wait that it selects.
    async fn query_limit(
        &self,
        operation: &str,
        name: &str,
        statement: fn(&IdempotencySql) -> &Arc<str>,
        durations: &[Duration],
    ) -> Result<Option<Duration>> {
        let context = || self.table.context(operation);
        let (mut session, sql) = self.table.prepared(operation).await?;
        if !sql.is_precise {
            let text = format!(
                "{}: the table rounds its times; change recorded_at and expires_at to microsecond \
                 precision",
                context()
            );
            return Err(Error::new(ErrorKind::Config, text));
        }
        let mut statement =
            Statement::new(statement(&sql)).inlined().text(format!("{KEY_PREFIX}{name}"));
        for duration in durations {
            statement = statement.integer(micros(*duration));
        }
        let rows = session.fetch(statement).await.map_err(failed(context))?;
        Ok(rows.first().and_then(|row| row.age(0)))
    }

    /// On a single-writer database, the write would wait for the lock of its own handler's transaction.
    fn check_may_write(&self, operation: &str) -> Result<()> {
        if !(DialectOf::<DB>::IS_SINGLE_WRITER && acemq::is_in_transaction()) {
            return Ok(());
        }
        let text = format!(
            "{}: SQLite has one writer, which is the transaction of this handler or step; use a handler \
             without a transaction, such as an `idempotent` one",
            self.table.context(operation)
        );
        Err(Error::new(ErrorKind::Config, text))
    }
}
