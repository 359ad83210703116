//! A handwritten saga that records its progress, so that another process could resume it.

use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Executor as _, PgPool, SqlStr};
use uuid::Uuid;

use super::STEPS;
use crate::orders::shared;

/// The server ends the transaction of a frozen or dead client, which would keep its locks.
const GUARDED_BEGIN: &str = "BEGIN; SET LOCAL tcp_keepalives_idle = 15; \
    SET LOCAL tcp_keepalives_interval = 5; SET LOCAL tcp_keepalives_count = 3; \
    SET LOCAL client_connection_check_interval = 250; \
    SET LOCAL idle_in_transaction_session_timeout = 35000; SET LOCAL saga.in_step = 'on'";
/// A step that has ended its transaction makes no progress.
const IS_OPEN: &str = " AND current_setting('saga.in_step', true) = 'on'";

#[derive(Clone)]
pub(super) struct HandwrittenSaga {
    begin: &'static str,
    start: SqlStr,
    advance: SqlStr,
}

impl HandwrittenSaga {
    /// Creates its table. The index is for finding the instances whose lease has expired.
    pub(super) async fn create(pool: &PgPool, table: &str, is_guarded: bool) -> Result<Self> {
        let ddl = format!(
            "CREATE TABLE {table} (id TEXT PRIMARY KEY, step INT NOT NULL, state TEXT NOT NULL, \
             owner TEXT NOT NULL, leased_until TIMESTAMPTZ); \
             CREATE INDEX ON {table} (leased_until) WHERE leased_until IS NOT NULL"
        );
        sqlx::raw_sql(AssertSqlSafe(ddl)).execute(pool).await?;
        let lease = "now() + INTERVAL '1 minute'";
        let (begin, guard) = if is_guarded { (GUARDED_BEGIN, IS_OPEN) } else { ("BEGIN", "") };
        Ok(Self {
            begin,
            start: shared(format!(
                "INSERT INTO {table} VALUES ($1, 0, $3, $2, {lease}) ON CONFLICT DO NOTHING"
            )),
            advance: shared(format!(
                "UPDATE {table} SET step = step + 1, state = $3, \
                 leased_until = CASE WHEN step + 1 < {STEPS} THEN {lease} END \
                 WHERE id = $1 AND owner = $2{guard}"
            )),
        })
    }

    /// Runs one instance. Each step commits its `effect` with its progress, unless it has lost the lease.
    pub(super) async fn run(&self, pool: &PgPool, effect: &SqlStr, id: &str) -> Result<()> {
        let owner = Uuid::new_v4().to_string();
        let state = serde_json::to_string(&())?;
        let start = sqlx::query(self.start.clone()).bind(id).bind(&owner).bind(&state);
        ensure!(pool.execute(start).await?.rows_affected() == 1, "saga {id} exists");
        for _ in 0..STEPS {
            let mut transaction = pool.begin_with(self.begin).await?;
            sqlx::query(effect.clone()).bind(id).execute(&mut *transaction).await?;
            let advance = sqlx::query(self.advance.clone()).bind(id).bind(&owner).bind(&state);
            let advanced = advance.execute(&mut *transaction).await?;
            ensure!(advanced.rows_affected() == 1, "saga {id} has lost its lease");
            transaction.commit().await?;
        }
        Ok(())
    }
}
