//! A subscription whose messages share transactions.

use std::time::Duration;

use acemq::{Message, consume::Router};
use acemq_sql::PostgresTx;
use anyhow::Result;
use sqlx::SqlStr;
use tokio::time::sleep;

use crate::{
    bench::{Bench, delete_subscription, queue_name, wait_for_depth},
    finding::Measure,
    orders::Orders,
    pairs::{Pair, Reading, Side, alternate_sides, timed_with_output},
    row::Row,
};

const ABOUT: &str = "`subscribe` with `in_shared_transaction` against `in_transaction`, both with \
    their presets; the handler inserts a row; PostgreSQL, a backlog in a quorum queue";

const TYPE: &str = "entry.posted";
/// The interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(super) fn rows() -> Vec<Row> {
    let limit = Measure::throughput_at_least(2.0);
    vec![Row::compare("shared/1-handler", ABOUT, limit, run).messages(2_000)]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let orders = Orders::create(bench).await?;
    let pairs =
        alternate_sides(bench.rounds, async |side| reading(bench, &orders, side).await).await;
    orders.remove().await?;
    pairs
}

async fn reading(bench: &Bench, orders: &Orders, side: Side) -> Result<Reading> {
    let (mq, queue, messages) = (&bench.mq, queue_name(), bench.messages);
    let router = Router::with_state(orders.insert_one()).on(TYPE, post);
    let subscribe = mq.subscribe(&queue, router).concurrency(1);
    let consumer = match side {
        Side::Acemq => subscribe.in_shared_transaction(orders.store.clone()).await?,
        Side::Reference => subscribe.in_transaction(orders.store.clone()).await?,
    };
    // Paused, so that declaring the queues is not timed.
    consumer.pause().await?;
    let publisher = mq.publisher::<usize>("", &queue).message_type(TYPE);
    publisher.send_all(&Vec::from_iter(0..messages)).await?;
    wait_for_depth(mq, &queue, messages).await?;
    let (took, _consumer) = timed_with_output(async move {
        consumer.resume().await?;
        while consumer.counters().acknowledged < messages as u64 {
            sleep(POLL_INTERVAL).await;
        }
        consumer.close().await?;
        Ok(consumer)
    })
    .await?;
    delete_subscription(mq, &queue).await?;
    orders.check_and_clear(messages).await?;
    Ok(took)
}

async fn post(insert: SqlStr, entry: Message<usize>, tx: &mut PostgresTx) -> sqlx::Result<()> {
    sqlx::query(insert).bind(entry.id()).execute(&mut **tx).await.map(drop)
}
