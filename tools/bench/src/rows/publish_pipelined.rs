//! Confirmed publishing with 1,000 confirms in flight.

use std::sync::Arc;

use acemq::Client;
use anyhow::{Result, ensure};
use tokio::task::JoinSet;

use crate::{
    bench::{self, Bench, QueueKind, body, publisher},
    finding::Measure,
    pairs::{Pair, Reading, alternate},
    raw::{self, Content},
    row::Row,
};

const SEND_ALL: &str = "`send_all` with 1,000 confirms in flight, against lapin with the same \
    messages and window, without awaiting each write; persistent and mandatory";
const TASKS: &str = "1,000 tasks that each call `send().await` serially, against one lapin task \
    with 1,000 confirms in flight that does not await each write; persistent and mandatory";

/// The default number of confirms that `send_all` has in flight.
const IN_FLIGHT: usize = 1_000;

pub(super) fn rows() -> Vec<Row> {
    let limit = Measure::throughput_at_least(0.95);
    let send_all = QueueKind::BOTH.map(|kind| {
        let pairs = async move |bench: &Bench| send_all(bench, kind).await;
        Row::compare(format!("publish/send_all/{kind}"), SEND_ALL, limit, pairs)
            .rounds(9)
            .messages(8_000)
    });
    let tasks = QueueKind::BOTH.map(|kind| {
        let pairs = async move |bench: &Bench| tasks(bench, kind).await;
        Row::compare(format!("publish/tasks/{kind}"), TASKS, limit, pairs).rounds(9).messages(8_000)
    });
    let quorum = async |bench: &Bench| self::send_all(bench, QueueKind::Quorum).await;
    let distant =
        Row::compare("distance/publish/send_all", SEND_ALL, Measure::FOR_INFORMATION, quorum);
    [send_all, tasks].into_iter().flatten().chain([distant.messages(6_000).at_distance()]).collect()
}

async fn send_all(bench: &Bench, kind: QueueKind) -> Result<Vec<Pair>> {
    against_raw(bench, kind, bench::send_all).await
}

async fn tasks(bench: &Bench, kind: QueueKind) -> Result<Vec<Pair>> {
    against_raw(bench, kind, send_from_tasks).await
}

async fn against_raw<W>(
    bench: &Bench,
    kind: QueueKind,
    send: impl Fn(Client, String, usize) -> W,
) -> Result<Vec<Pair>>
where
    W: Future<Output = Result<()>> + Send + 'static,
{
    let (mq, messages) = (&bench.mq, bench.messages);
    alternate(
        bench.rounds,
        async || publish_raw(bench, kind).await,
        async || bench.time_publishing(mq, kind, |queue| send(mq.clone(), queue, messages)).await,
    )
    .await
}

async fn publish_raw(bench: &Bench, kind: QueueKind) -> Result<Reading> {
    let work = |queue| {
        let channel = Arc::clone(&bench.raw.publishing);
        raw::publish_many(channel, queue, Content::SameAsAcemq, bench.messages, IN_FLIGHT)
    };
    bench.time_publishing(&bench.mq, kind, work).await
}

async fn send_from_tasks(mq: Client, queue: String, messages: usize) -> Result<()> {
    let publisher = publisher(&mq, queue);
    let mut tasks = JoinSet::new();
    for task in 0..IN_FLIGHT {
        let publisher = publisher.clone();
        let share = messages / IN_FLIGHT + usize::from(task < messages % IN_FLIGHT);
        tasks.spawn(async move {
            let body = body();
            for _ in 0..share {
                ensure!(publisher.send(&body).await?.confirmed(), "a message was not confirmed");
            }
            Ok(share)
        });
    }
    let mut confirmed = 0;
    while let Some(done) = tasks.join_next().await {
        confirmed += done??;
    }
    ensure!(confirmed == messages, "{confirmed} of {messages} messages were confirmed");
    Ok(())
}
