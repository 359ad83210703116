//! Draining an outbox.

pub(super) mod baseline;

use std::sync::Arc;

use acemq::OutboxRelay;
use anyhow::Result;
use sqlx::Postgres;

use crate::{
    bench::{Bench, QueueKind::Quorum, declare, wait_for_depth},
    finding::Measure,
    outbox::{self, Outbox, drain},
    pairs::{Pair, Reading, alternate, timed},
    row::Row,
};

const DEFAULTS: &str = "a relay with default settings, against our fastest handwritten lapin and sqlx \
    relay: batches of 1,000, pipelined confirms, and the next claim and previous mark overlapped with \
    publishing; PostgreSQL, a quorum queue";

pub(super) const BATCH: usize = 1_000;

pub(super) fn rows() -> Vec<Row> {
    let at_least = Measure::throughput_at_least;
    vec![
        Row::compare("relay/defaults/by-hand", DEFAULTS, at_least(0.85), against_baseline)
            .rounds(17)
            .messages(10_000),
        Row::compare("distance/relay", DEFAULTS, Measure::FOR_INFORMATION, against_baseline)
            .messages(10_000)
            .at_distance(),
    ]
}

async fn against_baseline(bench: &Bench) -> Result<Vec<Pair>> {
    outbox::in_postgres(bench, async |outbox| {
        let by_hand = || {
            let channel = Arc::clone(&bench.raw.publishing);
            baseline::in_batches(channel, outbox.pool.clone(), outbox.table.clone(), bench.messages)
        };
        let relay = || drain(OutboxRelay::builder(&bench.mq, outbox.store.clone()), bench.messages);
        alternate(
            bench.rounds,
            async || reading(bench, outbox, by_hand).await,
            async || reading(bench, outbox, relay).await,
        )
        .await
    })
    .await
}

/// Times draining an outbox, and checks that the queue holds all messages.
async fn reading<W>(
    bench: &Bench,
    outbox: &Outbox<Postgres>,
    relay: impl FnOnce() -> W,
) -> Result<Reading>
where
    W: Future<Output = Result<()>> + Send + 'static,
{
    let queue = declare(&bench.mq, Quorum).await?;
    outbox.fill(&bench.mq, &queue, bench.messages).await?;
    let took = timed(relay()).await?;
    wait_for_depth(&bench.mq, &queue, bench.messages).await?;
    outbox.check_drained().await?;
    bench.mq.delete_queue(&queue).await?;
    Ok(took)
}
