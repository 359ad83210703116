//! How much of a test under `Faults` is spent asleep.

use std::time::Duration;

use acemq::{Message, OutboxRelay, consume::Router, testing::Faults};
use acemq_sql::{SqliteIdempotency, SqliteOutbox, SqliteTx};
use anyhow::Result;
use sqlx::sqlite::SqlitePoolOptions;
use tokio::{runtime::Builder, task::spawn_blocking};

use crate::{
    bench::Bench,
    finding::Measure,
    pairs::{Pair, Reading, timed},
    row::Row,
    typed::{OrderPlaced, backlog},
};

const ABOUT: &str = "the guide's test of an outbox and an inbox under `Faults::all().reruns(1.0)`, \
    against its own CPU time; 20 seeds, the in-memory broker and SQLite";

pub(super) fn rows() -> Vec<Row> {
    vec![Row::compare("testing/faults", ABOUT, Measure::time_at_most(1.5), run).messages(10)]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let messages = bench.messages;
    let mut pairs = Vec::new();
    for _ in 0..bench.rounds {
        // On one thread, as in `#[tokio::test]`.
        let test = move || {
            Builder::new_current_thread().enable_all().build()?.block_on(test(messages));
            Ok(())
        };
        let acemq = timed(async move { spawn_blocking(test).await? }).await?;
        pairs.push(Pair { reference: Reading { seconds: acemq.cpu_seconds, ..acemq }, acemq });
    }
    Ok(pairs)
}

async fn charge(order: Message<OrderPlaced>, tx: &mut SqliteTx) -> Result<()> {
    let insert = sqlx::query("INSERT INTO charges VALUES ($1)").bind(order.payload().id);
    insert.execute(&mut **tx).await?;
    Ok(())
}

async fn test(messages: usize) {
    let test = Faults::all().reruns(1.0).run(async |broker| {
        let pool = SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await?;
        sqlx::query("CREATE TABLE charges (order_id)").execute(&pool).await?;
        let inbox = SqliteIdempotency::new(pool.clone());
        let outbox = SqliteOutbox::new(pool.clone());
        inbox.create_table_if_absent().await?;
        outbox.create_table_if_absent().await?;
        broker.watch_outbox(outbox.clone());
        let mq = acemq::connect(broker.url()).await?;
        let _billing =
            mq.subscribe("billing", Router::new().on_event(charge)).in_transaction(inbox).await?;
        let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();

        for order in backlog(messages) {
            let placed = mq.record(&order).await?;
            let mut tx = pool.begin().await?;
            outbox.add(&mut tx, &placed).await?;
            tx.commit().await?;
        }

        broker.wait_until_idle(Duration::from_secs(60)).await?;
        assert_eq!(sqlx::query("SELECT * FROM charges").fetch_all(&pool).await?.len(), messages);
        Ok(mq.close().await?)
    });
    test.await;
}
