//! The in-memory transport, which shows the cost without a broker.

use acemq::{Client, testing::MemoryBroker};
use anyhow::Result;

use super::consume::{MANY_HANDLERS, consume as consume_all};
use crate::{
    bench::{Bench, QueueKind::Classic, send_all},
    finding::Measure,
    pairs::{Pair, alternate},
    row::Row,
};

const PUBLISH: &str =
    "`send_all` on `memory://`, against `send_all` to a classic queue of RabbitMQ";
const CONSUME: &str = "a consumer with 200 handlers at once on `memory://`, against the \
    same on a classic queue of RabbitMQ";

pub(super) fn rows() -> Vec<Row> {
    vec![
        Row::compare("memory/publish", PUBLISH, Measure::FOR_INFORMATION, publish).messages(4_000),
        Row::compare("memory/consume", CONSUME, Measure::FOR_INFORMATION, consume).messages(4_000),
    ]
}

async fn publish(bench: &Bench) -> Result<Vec<Pair>> {
    in_memory(async |memory| {
        let reading = async |mq: &Client| {
            let work = |queue| send_all(mq.clone(), queue, bench.messages);
            bench.time_publishing(mq, Classic, work).await
        };
        alternate(bench.rounds, async || reading(&bench.mq).await, async || reading(memory).await)
            .await
    })
    .await
}

async fn consume(bench: &Bench) -> Result<Vec<Pair>> {
    in_memory(async |memory| {
        let reading = async |mq: &Client| {
            let work = |queue| consume_all(mq.clone(), queue, bench.messages, MANY_HANDLERS);
            bench.time_consuming(mq, Classic, work).await
        };
        alternate(bench.rounds, async || reading(&bench.mq).await, async || reading(memory).await)
            .await
    })
    .await
}

async fn in_memory(measure: impl AsyncFnOnce(&Client) -> Result<Vec<Pair>>) -> Result<Vec<Pair>> {
    let broker = MemoryBroker::new();
    let memory = acemq::connect(broker.url()).await?;
    let pairs = measure(&memory).await;
    memory.close().await?;
    pairs
}
