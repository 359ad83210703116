//! The scheduler's throughput when all messages are due at once.

use std::time::Duration;

use acemq::Client;
use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use lapin::{Channel, message::Delivery, types::FieldTable};
use tokio::time::sleep;

use super::consume::PREFETCH;
use crate::{
    bench::{Bench, QueueKind, body, declare, publisher, wait_for_depth},
    figures::{Figure, figure},
    finding::{Comparison, Finding, Measure},
    pairs::{Reading, Side, alternate_sides, timed},
    raw::{self, Raw},
    row::Row,
};

const ABOUT: &str = "a scheduler forwarding messages that are all due, against a lapin loop that \
    strips the scheduling headers, publishes to the destination and acknowledges after the \
    confirm; prefetch 200; from subscribing until the broker has every ack";

/// 200 µs is 5,000 messages per second.
const SHARE: Figure = figure("time for each message", "µs", Some(200.0));

const DUE: &str = "acemq.schedule.due";
/// The number of concurrent sends.
const IN_FLIGHT: usize = 1_000;
/// The interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(super) fn rows() -> Vec<Row> {
    let row = |kind| {
        Row::new(format!("scheduler/due/{kind}"), ABOUT, async move |bench| run(bench, kind).await)
            .messages(3_000)
    };
    QueueKind::BOTH.map(row).into()
}

async fn run(bench: &Bench, kind: QueueKind) -> Result<Vec<Finding>> {
    let pairs =
        alternate_sides(bench.rounds, async |side| reading(bench, kind, side).await).await?;
    let shares = pairs.iter().map(|pair| pair.acemq.seconds * 1e6 / bench.messages as f64);
    let share = SHARE.of(shares.collect())?;
    let comparison = Comparison::of(Measure::FOR_INFORMATION, bench.messages, pairs)?;
    Ok(vec![Finding::Comparison(comparison), share])
}

async fn reading(bench: &Bench, kind: QueueKind, side: Side) -> Result<Reading> {
    let (mq, messages) = (&bench.mq, bench.messages);
    let queue = declare(mq, kind).await?;
    fill(mq, &queue, messages).await?;
    let took = match side {
        Side::Acemq => timed(with_acemq(mq.clone(), messages)).await?,
        Side::Reference => timed(baseline(bench.raw.clone(), messages)).await?,
    };
    wait_for_depth(mq, DUE, 0).await?;
    wait_for_depth(mq, &queue, messages).await?;
    mq.delete_queue(&queue).await?;
    Ok(took)
}

async fn with_acemq(mq: Client, messages: usize) -> Result<()> {
    let scheduler = mq.scheduler().prefetch(PREFETCH).declare(false).await?;
    while scheduler.counters().delivered < messages as u64 {
        sleep(POLL_INTERVAL).await;
    }
    let counters = scheduler.counters();
    ensure!(counters.undelivered + counters.hops + counters.rejected == 0, "{counters:?}");
    Ok(scheduler.close().await?)
}

async fn baseline(raw: Raw, messages: usize) -> Result<()> {
    let (channel, publishing) = (raw.consuming().await?, &raw.publishing);
    raw::handle(channel, DUE, messages, PREFETCH, PREFETCH.into(), |due| deliver(publishing, due))
        .await
}

async fn deliver(channel: &Channel, due: Delivery) -> Result<()> {
    let arrived = due.properties.headers().as_ref().context("no headers")?.inner();
    let header = |name: &str| arrived.get(name).with_context(|| format!("no header {name}"));
    let queue = header("x-schedule-routing-key")?.as_long_string().context("no queue")?.to_string();
    let mut headers = FieldTable::default();
    for (name, value) in arrived {
        if !name.as_str().starts_with("x-schedule-") {
            headers.insert(name.clone(), value.clone());
        }
    }
    headers.insert("x-acemq-type".into(), header("x-schedule-type")?.clone());
    raw::send(channel, &queue, &due.data, due.properties.with_headers(headers)).await
}

/// Fills the due queue with messages as they leave the delay queues.
async fn fill(mq: &Client, queue: &str, messages: usize) -> Result<()> {
    mq.scheduler().moves(false).await?.close().await?;
    let (due, body) = (publisher(mq, DUE.to_owned()), body());
    let sends = stream::iter(0..messages).map(|_| async {
        due.send(&body)
            .message_type("ScheduledMessage")
            .header("x-schedule-exchange", "")
            .header("x-schedule-routing-key", queue)
            .header("x-schedule-due-at", 1_767_323_045_678_i64)
            .header("x-schedule-content-type", "application/octet-stream")
            .header("x-schedule-type", queue)
            .await
    });
    sends.buffer_unordered(IN_FLIGHT).try_for_each(async |_| Ok(())).await?;
    wait_for_depth(mq, DUE, messages).await
}
