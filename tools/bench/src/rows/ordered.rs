//! Per-key ordering compared with unordered handling.

use acemq::Client;
use anyhow::Result;

use super::consume::{MANY_HANDLERS, consumer, handle_all};
use crate::{
    bench::{Bench, QueueKind::Quorum, body, declare, publisher, wait_for_depth},
    finding::Measure,
    pairs::{Pair, Reading, alternate, timed},
    row::Row,
};

const ABOUT: &str = "a consumer ordered by a header with 1,000 round-robin values, against an \
    unordered one; both with prefetch 200 and 200 counting handlers; from subscribing until the \
    broker has every ack";

const KEYS: usize = 1_000;
const KEY: &str = "x-key";
/// The number of concurrent sends.
const CONCURRENT_SENDS: usize = 500;

pub(super) fn rows() -> Vec<Row> {
    vec![
        Row::compare("consume/by-key/quorum", ABOUT, Measure::FOR_INFORMATION, run).messages(4_000),
    ]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    alternate(
        bench.rounds,
        async || reading(bench, false).await,
        async || reading(bench, true).await,
    )
    .await
}

async fn reading(bench: &Bench, ordered: bool) -> Result<Reading> {
    let (mq, messages) = (&bench.mq, bench.messages);
    let queue = declare(mq, Quorum).await?;
    send_keyed(mq, &queue, messages).await?;
    let consumer = consumer(mq, &queue, MANY_HANDLERS);
    let consumer = if ordered { consumer.ordered_by_header(KEY) } else { consumer };
    let took = timed(handle_all(consumer, messages, body().len())).await?;
    wait_for_depth(mq, &queue, 0).await?;
    mq.delete_queue(&queue).await?;
    Ok(took)
}

async fn send_keyed(mq: &Client, queue: &str, messages: usize) -> Result<()> {
    let (publisher, body) = (publisher(mq, queue.to_owned()), body());
    for first in (0..messages).step_by(CONCURRENT_SENDS) {
        let numbers = first..messages.min(first + CONCURRENT_SENDS);
        let sends = numbers.map(|number| {
            publisher.send(&body).header(KEY, (number % KEYS).to_string()).into_future()
        });
        futures_util::future::try_join_all(sends).await?;
    }
    Ok(())
}
