//! Adding many records in one transaction.

use std::sync::Arc;

use acemq::{OutboxRecord, outbox::OutboxStore as _};
use acemq_sql::{SqlDatabase, SqlOutbox};
use anyhow::{Result, ensure};
use sqlx::{
    AssertSqlSafe, MySql, Pool, Postgres, QueryBuilder, Sqlite, SqlitePool,
    sqlite::SqliteConnectOptions,
};

use crate::{
    bench::{Bench, body, publisher},
    finding::Measure,
    outbox::Outbox,
    pairs::{Pair, Side, alternate_sides, timed},
    row::Row,
};

const ABOUT: &str = "`add_all` in one transaction, against sqlx's multi-row inserts of 1,000 rows into \
    the same table; records built in advance";
const ROWS_PER_INSERT: usize = 1_000;

pub(super) fn rows() -> Vec<Row> {
    let at_most = Measure::time_at_most;
    let rows = [
        Row::compare("add-all/sqlite", ABOUT, at_most(2.5), async |bench| {
            let directory = tempfile::tempdir()?;
            let file = SqliteConnectOptions::new().filename(directory.path().join("outbox.db"));
            run(bench, SqlitePool::connect_with(file.create_if_missing(true)).await?).await
        }),
        Row::compare("add-all/postgres", ABOUT, at_most(1.5), async |bench| {
            run(bench, bench.postgres_pool().await?).await
        }),
        Row::compare("add-all/mariadb", ABOUT, at_most(1.5), async |bench| {
            run(bench, bench.mariadb_pool().await?).await
        }),
    ];
    rows.map(|row| row.rounds(9).messages(10_000)).into()
}

/// The calls that sqlx cannot make for any database without a long list of bounds.
trait Database: SqlDatabase {
    fn insert_by_hand(
        pool: &Pool<Self>,
        table: &str,
        records: &[OutboxRecord],
    ) -> impl Future<Output = Result<()>> + Send;

    async fn execute(pool: &Pool<Self>, sql: AssertSqlSafe<String>) -> Result<()>;

    /// The statement that empties a table, without the table's name.
    const CLEAR: &str;
}

macro_rules! database {
    ($database:ty, $now:literal, $clear:literal) => {
        impl Database for $database {
            const CLEAR: &str = $clear;

            async fn insert_by_hand(
                pool: &Pool<Self>,
                table: &str,
                records: &[OutboxRecord],
            ) -> Result<()> {
                let mut transaction = pool.begin().await?;
                for chunk in records.chunks(ROWS_PER_INSERT) {
                    let mut insert = QueryBuilder::<Self>::new(format!(
                        "INSERT INTO {table} (id, exchange_name, routing_key, body, body_encoding, \
                         content_type, headers, created_at, attempts) "
                    ));
                    insert.push_values(chunk, |mut row, record| {
                        row.push_bind(record.id())
                            .push_bind(record.exchange())
                            .push_bind(record.routing_key())
                            .push_bind(String::from_utf8_lossy(record.body()).into_owned())
                            .push_bind("utf-8")
                            .push_bind(record.content_type())
                            .push_bind(record.headers_json())
                            .push($now)
                            .push("0");
                    });
                    insert.build().execute(&mut *transaction).await?;
                }
                Ok(transaction.commit().await?)
            }

            async fn execute(pool: &Pool<Self>, sql: AssertSqlSafe<String>) -> Result<()> {
                sqlx::raw_sql(sql).execute(pool).await?;
                Ok(())
            }
        }
    };
}

database!(Sqlite, "strftime('%Y-%m-%d %H:%M:%f000', 'now')", "DELETE FROM");
database!(Postgres, "clock_timestamp()", "TRUNCATE");
database!(MySql, "UTC_TIMESTAMP(6)", "TRUNCATE");

async fn add_all<DB: SqlDatabase>(
    store: &SqlOutbox<DB>,
    pool: &Pool<DB>,
    records: &[OutboxRecord],
) -> Result<()> {
    let mut transaction = pool.begin().await?;
    store.add_all(&mut transaction, records).await?;
    Ok(transaction.commit().await?)
}

async fn run<DB: Database>(bench: &Bench, pool: Pool<DB>) -> Result<Vec<Pair>> {
    let outbox = Arc::new(Outbox::create(pool).await?);
    let (publisher, body) = (publisher(&bench.mq, "orders".to_owned()), body());
    let reading = async |side| {
        let mut records = Vec::with_capacity(bench.messages);
        for _ in 0..bench.messages {
            records.push(publisher.record(&body).await?);
        }
        let shared = Arc::clone(&outbox);
        let took = timed(async move {
            let Outbox { pool, table, store } = &*shared;
            match side {
                Side::Acemq => add_all(store, pool, &records).await,
                Side::Reference => DB::insert_by_hand(pool, table, &records).await,
            }
        })
        .await?;
        let added = outbox.store.pending_count().await?;
        ensure!(added == bench.messages as u64, "{added} of {} records were added", bench.messages);
        DB::execute(&outbox.pool, AssertSqlSafe(format!("{} {}", DB::CLEAR, outbox.table))).await?;
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    DB::execute(&outbox.pool, outbox.drop_table()).await?;
    outbox.pool.close().await;
    pairs
}
