//! What the stamp of an ordering key costs the transaction that adds a record.

use std::sync::Arc;

use acemq::{OutboxRecord, outbox::OutboxStore as _};
use acemq_sql::SqlDatabase;
use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Executor, Pool, SqlitePool, sqlite::SqliteConnectOptions};
use uuid::Uuid;

use crate::{
    bench::{Bench, body, publisher},
    finding::Measure,
    outbox::Outbox,
    pairs::{Pair, Side, alternate_sides, timed},
    row::Row,
};

const ADD: &str = "a transaction with an order and `add` of a record with an ordering key, against \
    the same with the key in an ordinary header; every second key is new; one connection";
const ADD_ALL: &str = "as `add/keyed`, with `add_all` of 100 records in each transaction";

pub(super) fn rows() -> Vec<Row> {
    let single = on_each_database("add/keyed", ADD, 1, [1.1, 1.1, 1.2]);
    let batches = on_each_database("add-all/keyed", ADD_ALL, 100, [1.5; 3]);
    let single = single.map(|row| row.rounds(41).messages(150));
    single.into_iter().chain(batches.map(|row| row.rounds(21).messages(2_000))).collect()
}

fn on_each_database(name: &str, about: &str, batch: usize, limits: [f64; 3]) -> [Row; 3] {
    let [sqlite, postgres, mariadb] = limits.map(Measure::time_at_most);
    [
        Row::compare(format!("{name}/sqlite"), about, sqlite, async move |bench| {
            let directory = tempfile::tempdir()?;
            let file = SqliteConnectOptions::new().filename(directory.path().join("outbox.db"));
            run(bench, SqlitePool::connect_with(file.create_if_missing(true)).await?, batch).await
        }),
        Row::compare(format!("{name}/postgres"), about, postgres, async move |bench| {
            run(bench, bench.postgres_pool().await?, batch).await
        }),
        Row::compare(format!("{name}/mariadb"), about, mariadb, async move |bench| {
            run(bench, bench.mariadb_pool().await?, batch).await
        }),
    ]
}

async fn run<DB: SqlDatabase>(bench: &Bench, pool: Pool<DB>, batch: usize) -> Result<Vec<Pair>>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let outbox = Arc::new(Outbox::create(pool).await?);
    let table = &outbox.table;
    let execute = async |sql| sqlx::raw_sql(AssertSqlSafe(sql)).execute(&outbox.pool).await;
    execute(format!("CREATE TABLE {table}_orders (item VARCHAR(64) NOT NULL)")).await?;
    let reading = async |side| {
        let (outbox, records) = (Arc::clone(&outbox), records(bench, side).await?);
        timed(async move {
            for records in records.chunks(batch) {
                place_order(&outbox, records).await?;
            }
            Ok(())
        })
        .await
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    let added = outbox.store.pending_count().await?;
    execute(format!("DROP TABLE {table}_orders")).await?;
    execute(outbox.drop_table().0).await?;
    outbox.pool.close().await;

    let pairs = pairs?;
    // Both sides of each round, and of the warm-up.
    let expected = 2 * (bench.rounds + 1) * bench.messages;
    ensure!(added == expected as u64, "{added} of {expected} records were added");
    Ok(pairs)
}

async fn place_order<DB: SqlDatabase>(outbox: &Outbox<DB>, records: &[OutboxRecord]) -> Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let mut transaction = outbox.pool.begin().await?;
    let order = format!("INSERT INTO {}_orders VALUES ('a book')", outbox.table);
    sqlx::raw_sql(AssertSqlSafe(order)).execute(&mut *transaction).await?;
    match records {
        [record] => outbox.store.add(&mut transaction, record).await?,
        _ => outbox.store.add_all(&mut transaction, records).await?,
    }
    Ok(transaction.commit().await?)
}

async fn records(bench: &Bench, side: Side) -> Result<Vec<OutboxRecord>> {
    let (publisher, body) = (publisher(&bench.mq, "orders".to_owned()), body());
    let mut records = Vec::with_capacity(bench.messages);
    for index in 0..bench.messages {
        let key = if index % 2 == 0 { index.to_string() } else { Uuid::new_v4().to_string() };
        let record = publisher.record(&body);
        records.push(match side {
            Side::Acemq => record.ordering_key(key).await?,
            Side::Reference => record.header("the-same-key-as-header", key).await?,
        });
    }
    Ok(records)
}
