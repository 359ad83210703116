//! The cost of order per entity, from the outbox to the broker.

use std::sync::Arc;

use acemq::{OutboxRelay, Queue, outbox::RelayOrder};
use anyhow::Result;
use sqlx::Postgres;

use super::relay::baseline;
use crate::{
    bench::{Bench, queue_name, wait_for_depth},
    events::{self, Keys},
    finding::Measure,
    outbox::{self, Outbox, drain},
    pairs::{Reading, alternate, timed},
    row::Row,
};

const RELAY: &str = "a relay with `RelayOrder::PerOrderingKey`, against a relaxed one, both \
    otherwise with default settings; a backlog of events of 1,000 randomly chosen entities under one \
    routing key; PostgreSQL, a quorum queue";
const HOT_KEY: &str = "as `relay/ordered`, with a fifth of the records under one key";
const BY_HAND: &str = "as `relay/hot-key`, against the reference of `relay/defaults/by-hand`, which here \
    awaits a record's confirm before it sends the next of that key; it has no leader lock";

#[derive(Clone, Copy)]
enum Relay {
    Ordered,
    Relaxed,
    OrderedByHand,
}

pub(super) fn rows() -> Vec<Row> {
    let at_least = Measure::throughput_at_least;
    let relay = |name, about, measure, keys, reference| {
        Row::compare(name, about, measure, async move |bench| {
            let reference = async || reading(bench, reference, keys).await;
            alternate(bench.rounds, reference, async || reading(bench, Relay::Ordered, keys).await)
                .await
        })
    };
    vec![
        relay("relay/ordered", RELAY, at_least(0.75), Keys::Even, Relay::Relaxed)
            .rounds(9)
            .messages(10_000),
        relay("relay/hot-key", HOT_KEY, at_least(0.30), Keys::OneHot, Relay::Relaxed)
            .messages(4_000),
        relay("relay/hot-key/by-hand", BY_HAND, at_least(0.85), Keys::OneHot, Relay::OrderedByHand)
            .rounds(9)
            .messages(4_000),
    ]
}

/// Drains a new outbox into a new queue, and checks the queue's events.
async fn reading(bench: &Bench, relay: Relay, keys: Keys) -> Result<Reading> {
    let order = match relay {
        Relay::Ordered | Relay::OrderedByHand => RelayOrder::PerOrderingKey,
        Relay::Relaxed => RelayOrder::Relaxed,
    };
    let queue = queue_name();
    bench.mq.declare_queue(&Queue::new(&queue).delivery_limit(i32::MAX.unsigned_abs())).await?;
    let took = outbox::in_postgres(bench, async |outbox: &Outbox<Postgres>| {
        events::fill(outbox, &bench.mq, &queue, bench.messages, keys).await?;
        let took = if let Relay::OrderedByHand = relay {
            let channel = Arc::clone(&bench.raw.publishing);
            let (pool, table) = (outbox.pool.clone(), outbox.table.clone());
            timed(async move { baseline::drain(&channel, &pool, &table, order).await.map(drop) })
                .await?
        } else {
            let relay = OutboxRelay::builder(&bench.mq, outbox.store.clone()).order(order);
            timed(drain(relay, bench.messages)).await?
        };
        events::verify_queue(bench, &queue, bench.messages, keys, order).await?;
        outbox.check_drained().await?;
        Ok(took)
    })
    .await?;
    wait_for_depth(&bench.mq, &queue, 0).await?;
    bench.mq.delete_queue(&queue).await?;
    Ok(took)
}
