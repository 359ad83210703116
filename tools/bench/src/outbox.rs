//! The outbox tables of the rows.

use std::time::Duration;

use acemq::{
    Client, OutboxRecord,
    outbox::{OutboxRelayBuilder, OutboxStore as _},
};
use acemq_sql::{SqlDatabase, SqlOutbox};
use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Executor, Pool, Postgres};

use crate::bench::{Bench, body, publisher, table_name};

/// The number of records per `add_all` call, which bounds memory use.
const ADD_CHUNK: usize = 5_000;
/// The interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// An outbox in a private table.
pub(crate) struct Outbox<DB: SqlDatabase> {
    pub(crate) pool: Pool<DB>,
    pub(crate) table: String,
    pub(crate) store: SqlOutbox<DB>,
}

/// Runs a relay until it has published `records` records.
pub(crate) async fn drain(relay: OutboxRelayBuilder, records: usize) -> Result<()> {
    let relay = relay.start();
    while relay.published() < records as u64 {
        ensure!(relay.failed() == 0, "{} records failed", relay.failed());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(relay.close().await?)
}

/// Measures on an outbox in PostgreSQL.
pub(crate) async fn in_postgres<T>(
    bench: &Bench,
    measure: impl AsyncFnOnce(&Outbox<Postgres>) -> Result<T>,
) -> Result<T> {
    in_database(bench.postgres_pool().await?, measure).await
}

/// Measures on an outbox in the pool's database, and closes the pool.
pub(crate) async fn in_database<DB: SqlDatabase, T>(
    pool: Pool<DB>,
    measure: impl AsyncFnOnce(&Outbox<DB>) -> Result<T>,
) -> Result<T>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let outbox = Outbox::create(pool).await?;
    let measured = measure(&outbox).await;
    sqlx::raw_sql(outbox.drop_table()).execute(&outbox.pool).await?;
    outbox.pool.close().await;
    measured
}

impl<DB: SqlDatabase> Outbox<DB> {
    pub(crate) async fn create(pool: Pool<DB>) -> Result<Self> {
        let table = table_name();
        let store = SqlOutbox::new(pool.clone()).table(&table)?;
        store.create_table_if_absent().await?;
        Ok(Self { pool, table, store })
    }

    /// Opens the same table without sharing the wake signal, as another process would.
    pub(crate) fn reopen(&self) -> Result<SqlOutbox<DB>> {
        Ok(SqlOutbox::new(self.pool.clone()).table(&self.table)?)
    }

    pub(crate) fn drop_table(&self) -> AssertSqlSafe<String> {
        AssertSqlSafe(format!(
            "DROP TABLE IF EXISTS {0}; DROP TABLE IF EXISTS {0}_keys",
            self.table
        ))
    }

    /// Adds `records` records in one transaction, each built from its index.
    pub(crate) async fn fill_with(
        &self,
        records: usize,
        record: impl AsyncFn(usize) -> acemq::Result<OutboxRecord>,
    ) -> Result<()> {
        let mut transaction = self.pool.begin().await?;
        for first in (0..records).step_by(ADD_CHUNK) {
            let mut chunk = Vec::new();
            for index in first..records.min(first + ADD_CHUNK) {
                chunk.push(record(index).await?);
            }
            self.store.add_all(&mut transaction, &chunk).await?;
        }
        Ok(transaction.commit().await?)
    }

    pub(crate) async fn check_drained(&self) -> Result<()> {
        ensure!(self.store.pending_count().await? == 0, "the outbox is not empty");
        Ok(())
    }
}

impl Outbox<Postgres> {
    /// Adds `records` records for a queue, in one transaction.
    pub(crate) async fn fill(&self, mq: &Client, queue: &str, records: usize) -> Result<()> {
        self.fill_copies(&publisher(mq, queue.to_owned()).record(&body()).await?, records).await
    }

    /// Adds `first`, and has the server copy it under random ids until there are `records`.
    pub(crate) async fn fill_copies(&self, first: &OutboxRecord, records: usize) -> Result<()> {
        let table = &self.table;
        let same = "exchange_name, routing_key, body, body_encoding, content_type";
        let copy = format!(
            "INSERT INTO {table} (id, headers, created_at, {same}) \
             SELECT new_id, replace(headers, id, new_id), \
             created_at + n * INTERVAL '1 microsecond', {same} FROM {table}, \
             (SELECT n, gen_random_uuid()::text AS new_id FROM generate_series(2, $2) AS n) AS ids \
             WHERE id = $1"
        );
        let copy = sqlx::query(AssertSqlSafe(copy)).bind(first.id()).bind(i64::try_from(records)?);
        let mut transaction = self.pool.begin().await?;
        self.store.add(&mut transaction, first).await?;
        copy.execute(&mut *transaction).await?;
        Ok(transaction.commit().await?)
    }
}
