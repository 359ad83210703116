//! The cost of order per entity, from the outbox to the broker.

use acemq::{OutboxRelay, Queue, outbox::RelayOrder};
use anyhow::Result;
use sqlx::Postgres;

use crate::{
    bench::{Bench, queue_name, wait_for_depth},
    events::{self, Keys},
    finding::Measure,
    outbox::{self, Outbox, drain},
    pairs::{Reading, Side, alternate_sides, timed},
    row::Row,
};

const RELAY: &str = "a relay with `RelayOrder::PerOrderingKey`, against a relaxed one, both \
    otherwise with default settings; a backlog of events of 1,000 randomly chosen entities under one \
    routing key; PostgreSQL, a quorum queue";
const HOT_KEY: &str = "as `relay/ordered`, with a fifth of the records under one key";

pub(super) fn rows() -> Vec<Row> {
    let at_least = Measure::throughput_at_least;
    let relay = |name, about, measure, keys| {
        Row::compare(name, about, measure, async move |bench| {
            alternate_sides(bench.rounds, async |side| reading(bench, side, keys).await).await
        })
    };
    vec![
        relay("relay/ordered", RELAY, at_least(0.75), Keys::Even).rounds(9).messages(10_000),
        relay("relay/hot-key", HOT_KEY, at_least(0.30), Keys::OneHot).messages(4_000),
    ]
}

/// Drains a new outbox into a new queue, and checks the queue's events.
async fn reading(bench: &Bench, side: Side, keys: Keys) -> Result<Reading> {
    let order = match side {
        Side::Acemq => RelayOrder::PerOrderingKey,
        Side::Reference => RelayOrder::Relaxed,
    };
    let queue = queue_name();
    bench.mq.declare_queue(&Queue::new(&queue).delivery_limit(i32::MAX.unsigned_abs())).await?;
    let took = outbox::in_postgres(bench, async |outbox: &Outbox<Postgres>| {
        events::fill(outbox, &bench.mq, &queue, bench.messages, keys).await?;
        let relay = OutboxRelay::builder(&bench.mq, outbox.store.clone()).order(order);
        let took = timed(drain(relay, bench.messages)).await?;
        events::verify_queue(bench, &queue, bench.messages, keys, order).await?;
        outbox.check_drained().await?;
        Ok(took)
    })
    .await?;
    wait_for_depth(&bench.mq, &queue, 0).await?;
    bench.mq.delete_queue(&queue).await?;
    Ok(took)
}
