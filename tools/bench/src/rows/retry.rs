//! Retries: each message fails once, waits and succeeds.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use acemq::{Consumer, ConsumerBuilder, HandlerError, Message, RawBytes, RetryPolicy};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use lapin::types::AMQPValue;
use tokio::time::sleep;

use super::consume::{MANY_HANDLERS, PREFETCH, consumer};
use crate::{
    bench::{
        Bench,
        QueueKind::{Classic, Quorum},
        declare, send_all, wait_for_depth,
    },
    countdown::Countdown,
    finding::Measure,
    pairs::{Pair, Reading, Side, alternate_sides, timed},
    raw::{self, Raw},
    row::Row,
};

const IN_BROKER: &str = "every message fails once, waits 1 ms in a delay queue and then succeeds, \
    against the same on lapin: a persistent, mandatory copy with its attempt incremented, \
    confirmed before the ack; classic queues, prefetch 200, 200 handlers";
const IN_CONSUMER: &str =
    "as `retry/in-broker`, with the wait in the consumer and the copy sent to the queue itself";
const OVERFLOW: &str = "every second message fails once and waits 1 s, with default settings, \
    against acemq with every retry in a delay queue; quorum queues, no message may be redelivered";

const WAIT: Duration = Duration::from_millis(1);
const ATTEMPT: &str = "x-acemq-attempt";

#[derive(Clone, Copy, PartialEq)]
enum Waits {
    InBroker,
    InConsumer,
}

pub(super) fn rows() -> Vec<Row> {
    let row = |name, about, waits| {
        let pairs = async move |bench: &Bench| {
            alternate_sides(bench.rounds, async |side| reading(bench, waits, side).await).await
        };
        Row::compare(name, about, Measure::FOR_INFORMATION, pairs).messages(2_000)
    };
    vec![
        row("retry/in-broker", IN_BROKER, Waits::InBroker),
        row("retry/in-consumer", IN_CONSUMER, Waits::InConsumer),
        Row::compare("retry/overflow", OVERFLOW, Measure::time_at_most(2.0), overflow)
            .messages(10_000),
    ]
}

async fn overflow(bench: &Bench) -> Result<Vec<Pair>> {
    alternate_sides(bench.rounds, async |side| half_fail_once(bench, side).await).await
}

async fn half_fail_once(bench: &Bench, side: Side) -> Result<Reading> {
    let (mq, messages, delay) = (&bench.mq, bench.messages, Duration::from_secs(1));
    let queue = declare(mq, Quorum).await?;
    let policy = match side {
        Side::Acemq => RetryPolicy::fixed(2, delay),
        Side::Reference => RetryPolicy::fixed(2, delay).wait_in_broker_from(delay),
    };
    send_all(mq.clone(), queue.clone(), messages).await?;
    let left = Countdown::new(messages);
    let (first_attempts, redeliveries) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let state = Arc::new((left, first_attempts, redeliveries));
    let handler = {
        let state = Arc::clone(&state);
        move |message: Message<Bytes>| {
            let (left, first_attempts, redeliveries) = &*state;
            redeliveries.fetch_add(message.redelivered().into(), Ordering::Relaxed);
            if message.attempt() == 1 && first_attempts.fetch_add(1, Ordering::Relaxed) % 2 == 1 {
                return std::future::ready(Err(HandlerError::transient("not yet")));
            }
            left.count();
            std::future::ready(Ok(()))
        }
    };
    let start = mq.consumer(&*queue).codec(RawBytes::default()).retry(policy).start(handler);
    let took = timed(async move {
        let (left, _, redeliveries) = &*state;
        let consumer = start.await?;
        left.ended().await;
        consumer.close().await?;
        let redeliveries = redeliveries.load(Ordering::Relaxed);
        ensure!(redeliveries == 0, "{redeliveries} messages were redelivered");
        Ok(())
    })
    .await?;
    wait_for_depth(mq, &queue, 0).await?;
    for suffix in ["", ".dlq", ".parked", ".retry.quorum.1s"] {
        mq.delete_queue(&format!("{queue}{suffix}")).await?;
    }
    Ok(took)
}

async fn reading(bench: &Bench, waits: Waits, side: Side) -> Result<Reading> {
    let (mq, messages) = (&bench.mq, bench.messages);
    let queue = declare(mq, Classic).await?;
    let delay_queue = (waits == Waits::InBroker).then(|| format!("{queue}.retry.quorum.1ms"));
    let policy = RetryPolicy::fixed(2, WAIT).jitter(0.0);
    let policy = if delay_queue.is_some() { policy.wait_in_broker_from(WAIT) } else { policy };
    let builder = || consumer(mq, &queue, MANY_HANDLERS).retry(policy.clone());
    // Started once, so that both sides find the same queues.
    start(builder().declare(true), Countdown::new(messages)).await?.close().await?;
    send_all(mq.clone(), queue.clone(), messages).await?;
    let took = match side {
        Side::Acemq => timed(with_acemq(builder(), messages)).await?,
        Side::Reference => {
            timed(baseline(bench.raw.clone(), queue.clone(), delay_queue.clone(), messages)).await?
        }
    };
    for queue in
        [format!("{queue}.dlq"), format!("{queue}.parked"), queue].iter().chain(&delay_queue)
    {
        wait_for_depth(mq, queue, 0).await?;
        mq.delete_queue(queue).await?;
    }
    Ok(took)
}

async fn with_acemq(builder: ConsumerBuilder<Bytes, RawBytes>, messages: usize) -> Result<()> {
    let left = Countdown::new(messages);
    let consumer = start(builder, Arc::clone(&left)).await?;
    left.ended().await;
    consumer.close().await?;
    let (counters, all) = (consumer.counters(), messages as u64);
    ensure!((counters.retried, counters.acknowledged) == (all, all), "of {all}: {counters:?}");
    Ok(())
}

async fn start(
    builder: ConsumerBuilder<Bytes, RawBytes>,
    left: Arc<Countdown>,
) -> Result<Consumer> {
    let handler = move |message: Message<Bytes>| {
        if message.attempt() == 1 {
            return std::future::ready(Err(HandlerError::transient("not yet")));
        }
        left.count();
        std::future::ready(Ok(()))
    };
    Ok(builder.start(handler).await?)
}

async fn baseline(
    raw: Raw,
    queue: String,
    delay_queue: Option<String>,
    messages: usize,
) -> Result<()> {
    let handled = AtomicUsize::new(0);
    raw::handle(
        raw.consuming().await?,
        &queue,
        2 * messages,
        PREFETCH,
        MANY_HANDLERS,
        |delivery| async {
            let headers = delivery.properties.headers().as_ref().context("no headers")?;
            if headers.inner().get(ATTEMPT).and_then(AMQPValue::as_long_int) == Some(2) {
                handled.fetch_add(1, Ordering::Relaxed);
                return Ok(());
            }
            if delay_queue.is_none() {
                sleep(WAIT).await;
            }
            let next = delay_queue.as_ref().unwrap_or(&queue);
            raw::republish(&raw.publishing, next, delivery, ATTEMPT).await
        },
    )
    .await?;
    let handled = handled.into_inner();
    ensure!(handled == messages, "{handled} of {messages} messages came a second time");
    Ok(())
}
