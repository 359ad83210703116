//! Consuming with an acknowledgement for every message.

use std::sync::Arc;

use acemq::{
    Client, Consumer, ConsumerBuilder, Message,
    codec::{Decode, RawBytes},
    consume::Router,
};
use anyhow::{Result, ensure};
use bytes::Bytes;

use crate::{
    bench::{Bench, QueueKind},
    countdown::Countdown,
    finding::Measure,
    pairs::{Pair, Reading, alternate},
    raw,
    row::Row,
    typed::{OrderPlaced, predeclared, time_backlog},
};

const ABOUT: &str = "`subscribe` to a typed event with prefetch 200 and 200 counting handlers, \
    against lapin and serde_json with prefetch 200 and merged, unawaited acks; from subscribing \
    until the broker has every ack; both consume events that acemq published";
const IN_ORDER: &str = "as `consume/quorum`, with one handler at a time, which keeps the order";
const DEFAULTS: &str = "as `consume/quorum`, with default settings (prefetch 20, one handler), \
    against lapin with the same prefetch";

pub(super) const DEFAULT_PREFETCH: u16 = 20;
pub(crate) const PREFETCH: u16 = 200;
pub(super) const MANY_HANDLERS: usize = 200;
const ONE_HANDLER: usize = 1;

pub(super) fn rows() -> Vec<Row> {
    let limit = Measure::throughput_at_least(0.95);
    let concurrent = QueueKind::BOTH.map(|kind| {
        let pairs = async move |bench: &Bench| run(bench, kind, PREFETCH, MANY_HANDLERS).await;
        Row::compare(format!("consume/{kind}"), ABOUT, limit, pairs).rounds(33).messages(6_000)
    });
    let in_order = async |bench: &Bench| run(bench, QueueKind::Quorum, PREFETCH, ONE_HANDLER).await;
    let others = [
        Row::compare("consume/in-order/quorum", IN_ORDER, Measure::FOR_INFORMATION, in_order)
            .messages(6_000),
        Row::compare("consume/defaults", DEFAULTS, Measure::throughput_at_least(0.85), defaults)
            .rounds(25)
            .messages(3_000),
        Row::compare("distance/consume", DEFAULTS, Measure::FOR_INFORMATION, defaults)
            .messages(2_000)
            .at_distance(),
    ];
    concurrent.into_iter().chain(others).collect()
}

async fn run(bench: &Bench, kind: QueueKind, prefetch: u16, handlers: usize) -> Result<Vec<Pair>> {
    let messages = bench.messages;
    let subscribe = |mq: Client, queue| async move {
        let left = Countdown::new(messages);
        let subscribe = mq.subscribe(queue, Router::with_state(Arc::clone(&left)).on_event(count));
        let consumer = subscribe.concurrency(handlers).consumer(predeclared(prefetch)).await?;
        left.ended().await;
        close(&consumer, messages).await
    };
    alternate(
        bench.rounds,
        async || with_lapin(bench, kind, prefetch).await,
        async || time_backlog(bench, kind, subscribe).await,
    )
    .await
}

async fn with_lapin(bench: &Bench, kind: QueueKind, prefetch: u16) -> Result<Reading> {
    let decode = |body: &[u8]| Ok(serde_json::from_slice::<OrderPlaced>(body).map(drop)?);
    let channel = bench.raw.consuming().await?;
    let work = |_, queue| raw::consume_with(channel, queue, bench.messages, prefetch, decode);
    time_backlog(bench, kind, work).await
}

async fn defaults(bench: &Bench) -> Result<Vec<Pair>> {
    run(bench, QueueKind::Quorum, DEFAULT_PREFETCH, ONE_HANDLER).await
}

async fn count(left: Arc<Countdown>, _: Message<OrderPlaced>) -> Result<()> {
    left.count();
    Ok(())
}

pub(super) fn consumer(
    mq: &Client,
    queue: &str,
    handlers: usize,
) -> ConsumerBuilder<Bytes, RawBytes> {
    default_consumer(mq, queue).prefetch(PREFETCH).concurrency(handlers)
}

/// A consumer of bytes from an existing queue.
pub(super) fn default_consumer(mq: &Client, queue: &str) -> ConsumerBuilder<Bytes, RawBytes> {
    mq.consumer::<Bytes>(queue).codec(RawBytes::default()).declare(false)
}

/// Consumes `messages` payloads of `size` bytes.
pub(super) async fn handle_all(
    consumer: ConsumerBuilder<Bytes, impl Decode<Bytes>>,
    messages: usize,
    size: usize,
) -> Result<()> {
    let left = Countdown::new(messages);
    let counted = Arc::clone(&left);
    let consumer = consumer
        .start(move |message: Message<Bytes>| {
            if message.payload().len() == size {
                counted.count();
            }
            async { Ok(()) }
        })
        .await?;
    left.ended().await;
    close(&consumer, messages).await
}

/// Closes a consumer and checks that it acknowledged `messages` messages.
pub(crate) async fn close(consumer: &Consumer, messages: usize) -> Result<()> {
    consumer.close().await?;
    let counters = consumer.counters();
    ensure!(
        counters.acknowledged == messages as u64 && counters.returned == 0,
        "{messages} messages were sent, and these consumed: {counters:?}"
    );
    Ok(())
}
