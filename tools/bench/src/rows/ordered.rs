//! An ordered subscription compared with an unordered one.

use std::sync::Arc;

use acemq::{Event, Message, consume::Router};
use anyhow::Result;

use super::consume::{DEFAULT_PREFETCH, MANY_HANDLERS, PREFETCH, close};
use crate::{
    bench::{Bench, delete_subscription, queue_name, wait_for_depth},
    countdown::Countdown,
    finding::Measure,
    pairs::{Pair, Reading, Side, alternate_sides, timed_with_output},
    row::Row,
    typed::{OrderPlaced, backlog, predeclared},
};

const ABOUT: &str = "`subscribe` with `ordered` to a typed event with 1,000 round-robin keys, \
    against the same without order; 8 counting handlers, the default prefetch, a quorum queue; from \
    subscribing until the last handler";
const MANY: &str = "as `consume/ordered`, with prefetch 200 and 200 handlers";

const KEYS: i64 = 1_000;
const HANDLERS: usize = 8;

#[derive(serde::Serialize, serde::Deserialize)]
struct Keyed(OrderPlaced);

impl Event for Keyed {
    const EXCHANGE: &str = OrderPlaced::EXCHANGE;
    const TYPE: &str = OrderPlaced::TYPE;

    fn ordering_key(&self) -> Option<String> {
        Some((self.0.id % KEYS).to_string())
    }
}

pub(super) fn rows() -> Vec<Row> {
    let row = |name, about, prefetch, handlers| {
        let pairs = async move |bench: &Bench| run(bench, prefetch, handlers).await;
        Row::compare(name, about, Measure::throughput_at_least(0.85), pairs)
            .rounds(17)
            .messages(4_000)
    };
    vec![
        row("consume/ordered", ABOUT, DEFAULT_PREFETCH, HANDLERS),
        row("consume/by-key/quorum", MANY, PREFETCH, MANY_HANDLERS),
    ]
}

async fn run(bench: &Bench, prefetch: u16, handlers: usize) -> Result<Vec<Pair>> {
    alternate_sides(bench.rounds, async |side| reading(bench, side, prefetch, handlers).await).await
}

async fn reading(bench: &Bench, side: Side, prefetch: u16, handlers: usize) -> Result<Reading> {
    let mq = &bench.mq;
    let messages = bench.messages;
    let queue = queue_name();
    let left = Countdown::new(messages);
    let subscription = || {
        let router = Router::with_state(Arc::clone(&left)).on_event(count);
        let subscribe = mq.subscribe(&queue, router);
        match side {
            Side::Acemq => subscribe.ordered(),
            Side::Reference => subscribe,
        }
    };
    subscription().await?.close().await?;
    mq.event_publisher().send_all(&Vec::from_iter(backlog(messages).map(Keyed))).await?;
    wait_for_depth(mq, &queue, messages).await?;

    let subscribe = subscription().concurrency(handlers).consumer(predeclared(prefetch));
    let (took, consumer) = timed_with_output(async move {
        let consumer = subscribe.await?;
        left.ended().await;
        Ok(consumer)
    })
    .await?;
    // Untimed: an ordered consumer's `close` has a fixed wait, which is no cost of a message.
    close(&consumer, messages).await?;
    delete_subscription(mq, &queue).await?;
    mq.delete_exchange(Keyed::EXCHANGE).await?;
    Ok(took)
}

async fn count(left: Arc<Countdown>, _: Message<Keyed>) -> Result<()> {
    left.count();
    Ok(())
}
