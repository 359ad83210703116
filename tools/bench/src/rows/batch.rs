//! Exactly-once consumers that commit a batch of messages at a time.

use std::sync::Arc;

use acemq::Client;
use anyhow::Result;

use super::consume::consumer;
use crate::{
    bench::{Bench, QueueKind::Classic},
    finding::Measure,
    orders::Orders,
    pairs::{Pair, Side, alternate_sides},
    row::Row,
};

const OVER_SINGLE: &str = "2 handlers that insert batches of 100 orders, a transaction for each \
    batch, against acemq's 8 handlers with a transaction for each message; PostgreSQL, a classic \
    queue, prefetch 300";

const BATCH_HANDLERS: usize = 2;
const SINGLE_HANDLERS: usize = 8;
/// The default of such a batch consumer.
const PREFETCH: u16 = 300;

pub(super) fn rows() -> Vec<Row> {
    let at_least = Measure::throughput_at_least;
    vec![Row::compare("exactly-once/batch", OVER_SINGLE, at_least(5.0), run).messages(3_000)]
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
