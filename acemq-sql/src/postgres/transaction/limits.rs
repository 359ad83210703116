//! Transaction limits on PostgreSQL. They are all `SET LOCAL`, so they work through a pooler.

use std::{fmt::Write as _, ops::Range, time::Duration};

use sqlx::{
    AssertSqlSafe, PgConnection, PgPool, Postgres, SqlSafeStr as _, postgres::PgTransactionManager,
};
use sqlx_core::transaction::TransactionManager as _;
use tokio::time::Instant;

use crate::{
    database::Dialect as _,
    postgres::{PostgresDialect, run_if_in_transaction},
    session::pool_state::{PoolState, on_extra_connection},
    statement::Statement,
    time::micros,
    transaction::limits::{TransactionLimits, idle_limit},
};

const IDLE_TIMEOUT: &str = "idle_in_transaction_session_timeout";

/// How often a running statement checks that its client is still connected, in milliseconds.
const CONNECTION_CHECK: (&str, u64) = ("client_connection_check_interval", 250);

/// Detects a dead host after 30 seconds. A slow handler does not affect keepalives.
const KEEPALIVE: [(&str, u64); 3] =
    [("tcp_keepalives_idle", 15), ("tcp_keepalives_interval", 5), ("tcp_keepalives_count", 3)];

/// Whether a statement of this user is running that began between `$1` and `$2` microseconds ago,
/// give or take a second of latency.
const RUNNING: &str = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' \
    AND usename = session_user AND datname = current_database() AND query_start \
    BETWEEN now() - ($1 + 1000000) * INTERVAL '1 microsecond' \
    AND now() - ($2 - 1000000) * INTERVAL '1 microsecond'";

#[derive(Debug)]
pub struct Scope {
    checks_connection: bool,
}

impl TransactionLimits<Postgres> for PostgresDialect {
    type Scope = Scope;

    async fn begin(
        connection: &mut PgConnection,
        pool: &PgPool,
        timeout: Option<Duration>,
    ) -> sqlx::Result<Scope> {
        let state = PoolState::of(pool);
        let settings = match state.settings.get() {
            Some(settings) => settings,
            // Not under the cell's lock, where one silent connection would block the others.
            None => {
                let settings = Box::pin(read_settings(connection)).await?;
                state.settings.get_or_init(|| async { settings }).await
            }
        };
        let sql = AssertSqlSafe(begin_sql(settings, timeout)).into_sql_str();
        PgTransactionManager::begin(connection, Some(sql)).await?;
        Ok(Scope { checks_connection: settings.iter().any(|(name, _)| name == CONNECTION_CHECK.0) })
    }

    async fn before_commit(connection: &mut PgConnection, _: &mut Scope) -> sqlx::Result<bool> {
        Self::in_transaction(connection).await
    }

    // Without the empty transaction that is chained, sqlx's commit would log a warning.
    async fn commit_if_open(connection: &mut PgConnection, _: &mut Scope) -> sqlx::Result<bool> {
        run_if_in_transaction(connection, "COMMIT AND CHAIN").await
    }

    async fn cancel(_: &PgPool, scope: &Scope) -> bool {
        scope.checks_connection
    }

    async fn may_be_running(pool: &PgPool, sent: Range<Instant>) -> bool {
        let running = on_extra_connection(pool, async |connection| {
            let (from, to) = (micros(sent.start.elapsed()), micros(sent.end.elapsed()));
            let count = Statement::new(&RUNNING.into()).inlined().integer(from).integer(to);
            let rows = Self::fetch(connection, count).await?;
            Ok(rows.first().and_then(|row| Self::integer(row, 0)) != Some(0))
        });
        // While the server accepts no connection, the pool has no use for a free slot either.
        running.await.unwrap_or(true)
    }
}

/// Leaves out a setting that the server lacks, or that is stricter already. It runs no query, so
/// the transaction has no snapshot yet and can still choose its isolation level.
fn begin_sql(settings: &[(String, u64)], timeout: Option<Duration>) -> String {
    let idle = timeout.and_then(|timeout| i32::try_from(idle_limit(timeout).as_millis()).ok());
    let idle = idle.map(|millis| (IDLE_TIMEOUT, u64::from(millis.unsigned_abs())));
    let mut sql = "BEGIN".to_owned();
    for (name, limit) in KEEPALIVE.into_iter().chain([CONNECTION_CHECK]).chain(idle) {
        if settings.iter().any(|(known, value)| known == name && !(1..=limit).contains(value)) {
            let _ = write!(sql, "; SET LOCAL {name} = {limit}");
        }
    }
    sql
}

/// Reads the settings that this server supports.
async fn read_settings(connection: &mut PgConnection) -> sqlx::Result<Vec<(String, u64)>> {
    let statement = |sql: String| Statement::new(&sql.into()).inlined();
    let mut names = vec![IDLE_TIMEOUT];
    names.extend(KEEPALIVE.map(|(name, _)| name));
    // It needs PostgreSQL 14, and some operating systems reject it.
    let (check, interval) = CONNECTION_CHECK;
    let try_it = statement(format!("SELECT set_config('{check}', '{interval}', true)"));
    match PostgresDialect::run(connection, try_it).await {
        Ok(_) => names.push(check),
        // undefined_object, invalid_parameter_value
        Err(sqlx::Error::Database(error))
            if matches!(error.code().as_deref(), Some("42704" | "22023")) => {}
        Err(error) => return Err(error),
    }
    let names = names.join("', '");
    let read = format!("SELECT name, setting::bigint FROM pg_settings WHERE name IN ('{names}')");
    let rows = PostgresDialect::fetch(connection, statement(read)).await?;
    let setting = |row| {
        let value = PostgresDialect::integer(row, 1)?.try_into().ok()?;
        Some((PostgresDialect::text(row, 0)?, value))
    };
    Ok(rows.iter().filter_map(setting).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn begin_sql_skips_missing_and_stricter_settings() {
        let settings = [(IDLE_TIMEOUT.to_owned(), 20_000), ("tcp_keepalives_idle".to_owned(), 10)];
        let sql = |seconds| begin_sql(&settings, Some(Duration::from_secs(seconds)));
        assert_eq!(sql(10), format!("BEGIN; SET LOCAL {IDLE_TIMEOUT} = 15000"));
        assert_eq!([sql(60), sql(u64::MAX), begin_sql(&settings, None)], ["BEGIN"; 3]);
    }
}
