//! The cost of crash detection for messages that were redelivered without a crash.

use anyhow::{Context as _, Result};
use futures_util::StreamExt as _;
use lapin::{
    options::{BasicConsumeOptions, BasicQosOptions},
    types::FieldTable,
};

use super::consume::{DEFAULT_PREFETCH, default_consumer, handle_all};
use crate::{
    bench::{Bench, QueueKind::Quorum, body, declare, send_all, wait_for_depth},
    finding::Measure,
    pairs::{Reading, Side, alternate_sides, timed},
    row::Row,
};

const DEFAULTS: &str = "a default consumer of messages that another client has returned to a quorum \
    queue once, against the same with `crash_limit(u32::MAX)`, which suspects no message";

pub(super) fn rows() -> Vec<Row> {
    let pairs = async |bench: &Bench| {
        alternate_sides(bench.rounds, async |side| reading(bench, side).await).await
    };
    let row = Row::compare("consume/redelivered", DEFAULTS, Measure::Time { at_most: None }, pairs);
    vec![row.rounds(12).messages(1_000)]
}

async fn reading(bench: &Bench, side: Side) -> Result<Reading> {
    let mq = &bench.mq;
    let queue = declare(mq, Quorum).await?;
    send_all(mq.clone(), queue.clone(), bench.messages).await?;
    take_and_return(bench, &queue).await?;
    let consumer = default_consumer(mq, &queue).prefetch(DEFAULT_PREFETCH);
    let consumer = if side == Side::Acemq { consumer } else { consumer.crash_limit(u32::MAX) };
    let took = timed(handle_all(consumer, bench.messages, body().len())).await?;
    wait_for_depth(mq, &queue, 0).await?;
    mq.delete_queue(&queue).await?;
    Ok(took)
}

async fn take_and_return(bench: &Bench, queue: &str) -> Result<()> {
    let channel = bench.raw.consuming().await?;
    let prefetch = bench.messages.try_into().context("the messages exceed one prefetch")?;
    channel.basic_qos(prefetch, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    let mut consumer =
        channel.basic_consume(queue.into(), "".into(), options, FieldTable::default()).await?;
    for _ in 0..bench.messages {
        consumer.next().await.context("the consumer ended")??;
    }
    channel.close(200, "OK".into()).await?;
    wait_for_depth(&bench.mq, queue, bench.messages).await
}
