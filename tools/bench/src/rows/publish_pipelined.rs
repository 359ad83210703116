//! Confirmed publishing with 1,000 confirms in flight.

use std::sync::Arc;

use anyhow::Result;

use crate::{
    bench::{self, Bench, QueueKind},
    finding::Measure,
    pairs::{Pair, Reading, alternate},
    raw::{self, Content},
    row::Row,
};

const SEND_ALL: &str = "`send_all` with 1,000 confirms in flight, against lapin with the same \
    messages and window, without awaiting each write; persistent and mandatory";

/// The default number of confirms that `send_all` has in flight.
const IN_FLIGHT: usize = 1_000;

pub(super) fn rows() -> Vec<Row> {
    let send_all = [
        (QueueKind::Classic, Measure::throughput_at_least(0.95)),
        (QueueKind::Quorum, Measure::throughput_at_least(0.85)),
    ]
    .map(|(kind, limit)| {
        let pairs = async move |bench: &Bench| send_all(bench, kind).await;
        Row::compare(format!("publish/send_all/{kind}"), SEND_ALL, limit, pairs)
            .rounds(17)
            .messages(8_000)
    });
    let quorum = async |bench: &Bench| self::send_all(bench, QueueKind::Quorum).await;
    let distant =
        Row::compare("distance/publish/send_all", SEND_ALL, Measure::FOR_INFORMATION, quorum);
    send_all.into_iter().chain([distant.messages(6_000).at_distance()]).collect()
}

async fn send_all(bench: &Bench, kind: QueueKind) -> Result<Vec<Pair>> {
    let (mq, messages) = (&bench.mq, bench.messages);
    alternate(
        bench.rounds,
        async || publish_raw(bench, kind).await,
        async || {
            bench
                .time_publishing(mq, kind, |queue| bench::send_all(mq.clone(), queue, messages))
                .await
        },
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
