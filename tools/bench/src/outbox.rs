//! The outbox tables of the rows.

use std::time::Duration;

use acemq::{
    Client, OutboxRecord,
    outbox::{OutboxRelayBuilder, OutboxStore as _},
};
use acemq_sql::{SqlDatabase, SqlOutbox};
use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Pool, Postgres};

use crate::bench::{Bench, body, publisher, table_name};

/// The number of records per `add_all` call, which bounds memory use.
const ADD_CHUNK: usize = 5_000;
/// The interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The creation time of the `n`th generated record.
const CREATED_AT: &str = "now() - INTERVAL '2 hours' + n * INTERVAL '1 microsecond'";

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
    let pool = bench.postgres_pool().await?;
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

    /// Opens the same table without sharing the wake signal, as another process would.
    pub(crate) fn reopen(&self) -> Result<SqlOutbox<Postgres>> {
        Ok(SqlOutbox::new(self.pool.clone()).table(&self.table)?)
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

    /// Adds records that were published an hour ago, with bodies of `size` bytes.
    pub(crate) async fn fill_published(&self, records: usize, size: usize) -> Result<()> {
        let values = format!("{CREATED_AT}, now() - INTERVAL '1 hour'");
        self.generate(records, size, "created_at, published_at", &values).await
    }

    /// Adds pending records that route to no queue.
    pub(crate) async fn fill_pending(&self, records: usize) -> Result<()> {
        self.generate(records, body().len(), "created_at", CREATED_AT).await
    }

    /// Adds delayed records with empty bodies, as `after(…)` stores them. They are due tomorrow.
    pub(crate) async fn fill_scheduled(&self, records: usize) -> Result<()> {
        let due = "now() + INTERVAL '1 day' + n * INTERVAL '1 millisecond'";
        self.generate(records, 0, "created_at, locked_until", &format!("{due}, {due}")).await
    }

    /// Generates records on the server. Their ids span the UUID range, so later inserts land all
    /// over the index. They ascend, which builds it faster.
    async fn generate(
        &self,
        records: usize,
        size: usize,
        columns: &str,
        values: &str,
    ) -> Result<()> {
        let sql = format!(
            "INSERT INTO {} (id, exchange_name, routing_key, body, body_encoding, content_type, \
             headers, {columns}) \
             SELECT lpad(to_hex(n * (4294967295 / $1)), 8, '0') || $2, \
             '', 'nowhere', repeat('.', {size}), 'utf-8', \
             'text/plain', '{{}}', {values} FROM generate_series($3, $4) AS n",
            self.table
        );
        let records = i64::try_from(records)?;
        let rest_of_id = uuid::Uuid::new_v4().to_string().split_off(8);
        let insert = |first: i64, last: i64| {
            let insert = sqlx::query(AssertSqlSafe(sql.as_str())).bind(records).bind(&rest_of_id);
            insert.bind(first).bind(last).execute(&self.pool)
        };
        // One statement uses only one core.
        tokio::try_join!(insert(1, records / 2), insert(records / 2 + 1, records))?;
        self.vacuum().await
    }

    /// Releases every claim, so that the next reading starts from the same state.
    pub(crate) async fn release_claims(&self) -> Result<()> {
        let sql = format!(
            "UPDATE {} SET locked_by = NULL, locked_until = NULL WHERE locked_by IS NOT NULL",
            self.table
        );
        sqlx::query(AssertSqlSafe(sql)).execute(&self.pool).await?;
        self.vacuum().await
    }

    /// Puts the table in the state that autovacuum would leave.
    pub(crate) async fn vacuum(&self) -> Result<()> {
        let sql = format!("VACUUM ANALYZE {}", self.table);
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&self.pool).await?;
        Ok(())
    }
}
