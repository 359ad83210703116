//! Exactly-once consumers that commit a batch of messages at a time.

use std::sync::Arc;

use acemq::{Client, OutboxRelay};
use anyhow::Result;

use super::consume::consumer;
use crate::{
    bench::{Bench, QueueKind::Classic, declare, wait_for_depth},
    finding::Measure,
    orders::Orders,
    outbox::in_postgres,
    pairs::{Pair, Reading, Side, alternate_sides, timed},
    row::Row,
};

const OVER_SINGLE: &str = "2 handlers that insert batches of 100 orders, a transaction for each \
    batch, against acemq's 8 handlers with a transaction for each message; PostgreSQL, a classic \
    queue, prefetch 300";
const END_TO_END: &str = "from a backlog in the outbox, through a relay with batches of 500, to \
    committed and acknowledged orders: both consumers of `exactly-once/batch`";

const BATCH_HANDLERS: usize = 2;
const SINGLE_HANDLERS: usize = 8;
/// The default of such a batch consumer.
const PREFETCH: u16 = 300;
const RELAY_BATCH: usize = 500;

pub(super) fn rows() -> Vec<Row> {
    let at_least = Measure::throughput_at_least;
    vec![
        Row::compare("exactly-once/batch", OVER_SINGLE, at_least(5.0), run).messages(3_000),
        Row::compare("exactly-once/end-to-end", END_TO_END, at_least(3.0), end_to_end)
            .messages(3_000),
    ]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let (orders, messages) = (Arc::new(Orders::create(bench).await?), bench.messages);
    let reading = async |side| {
        let work = |queue: String| {
            let (orders, mq) = (Arc::clone(&orders), bench.mq.clone());
            async move { with_acemq(&orders, &mq, &queue, side, messages).await }
        };
        let took = bench.time_consuming(&bench.mq, Classic, work).await?;
        orders.check_and_clear(messages).await?;
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    orders.remove().await?;
    pairs
}

async fn end_to_end(bench: &Bench) -> Result<Vec<Pair>> {
    let orders = Arc::new(Orders::create(bench).await?);
    let pairs =
        alternate_sides(bench.rounds, async |side| from_outbox(bench, &orders, side).await).await;
    orders.remove().await?;
    pairs
}

async fn from_outbox(bench: &Bench, orders: &Arc<Orders>, side: Side) -> Result<Reading> {
    let (queue, messages) = (declare(&bench.mq, Classic).await?, bench.messages);
    let took = in_postgres(bench, async |outbox| {
        outbox.fill(&bench.mq, &queue, messages).await?;
        let (orders, mq, queue) = (Arc::clone(orders), bench.mq.clone(), queue.clone());
        let store = outbox.store.clone();
        timed(async move {
            let relay = OutboxRelay::builder(&mq, store).batch(RELAY_BATCH).start();
            with_acemq(&orders, &mq, &queue, side, messages).await?;
            Ok(relay.close().await?)
        })
        .await
    })
    .await?;
    wait_for_depth(&bench.mq, &queue, 0).await?;
    bench.mq.delete_queue(&queue).await?;
    orders.check_and_clear(messages).await?;
    Ok(took)
}

async fn with_acemq(
    orders: &Orders,
    mq: &Client,
    queue: &str,
    side: Side,
    messages: usize,
) -> Result<()> {
    let builder = |handlers| consumer(mq, queue, handlers).prefetch(PREFETCH);
    match side {
        Side::Acemq => orders.in_batches(builder(BATCH_HANDLERS), messages).await,
        Side::Reference => orders.one_by_one(builder(SINGLE_HANDLERS), messages).await,
    }
}
