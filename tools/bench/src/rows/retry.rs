//! More retries than a consumer can hold.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use acemq::{HandlerError, Message, RetryPolicy, codec::RawBytes};
use anyhow::{Result, ensure};
use bytes::Bytes;

use crate::{
    bench::{Bench, QueueKind::Quorum, declare, send_all, wait_for_depth},
    countdown::Countdown,
    finding::Measure,
    pairs::{Pair, Reading, Side, alternate_sides, timed},
    row::Row,
};

const OVERFLOW: &str = "every second message fails once and waits 1 s, with default settings, \
    against acemq with every retry in a delay queue; quorum queues, no message may be redelivered";

pub(super) fn rows() -> Vec<Row> {
    vec![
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
                return std::future::ready(Err(HandlerError::from("not yet")));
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
