//! Relays whose batches wait far longer than the confirm timeout.

use std::time::{Duration, Instant};

use acemq::OutboxRelay;
use anyhow::{Result, ensure};
use sqlx::Postgres;
use testkit::Proxy;
use tokio::time::sleep;

use super::{Figure, Rounds, figure};
use crate::{
    bench::{Bench, QueueKind::Quorum, declare, wait_for_depth},
    outbox::{Outbox, in_postgres},
};

pub(super) const ABOUT: &str = "three relays with default settings drain one outbox, through a proxy \
    that lets 50 messages a second reach the broker; the extra messages in the queue, and the share of \
    that rate which published no record; PostgreSQL, a quorum queue";

pub(super) const FIGURES: &[Figure] =
    &[figure("duplicates", "", Some(0.0)), figure("unused rate", "%", Some(10.0))];

const RELAYS: usize = 3;
const PER_SECOND: u32 = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let mut rounds = Vec::with_capacity(bench.rounds);
    for _ in 0..bench.rounds {
        rounds.push(in_postgres(bench, async |outbox| drain(bench, outbox).await).await?);
    }
    Ok(rounds)
}

async fn drain(bench: &Bench, outbox: &Outbox<Postgres>) -> Result<Vec<f64>> {
    let records = bench.messages;
    let queue = declare(&bench.mq, Quorum).await?;
    outbox.fill(&bench.mq, &queue, records).await?;
    let proxy = Proxy::in_front_of(&bench.broker).await;
    proxy.limit_publishes(PER_SECOND);
    let (mut clients, mut relays) = (Vec::new(), Vec::new());
    for _ in 0..RELAYS {
        let mq = acemq::connect(proxy.url_for(&bench.broker)).await?;
        relays.push(OutboxRelay::builder(&mq, outbox.reopen()?).build());
        clients.push(mq);
    }

    let started = Instant::now();
    relays.iter().for_each(OutboxRelay::start);
    while relays.iter().map(OutboxRelay::published).sum::<u64>() < records as u64 {
        ensure!(proxy.publishes() <= 2 * records, "there are more duplicates than records");
        sleep(POLL_INTERVAL).await;
    }
    let capacity = started.elapsed().as_secs_f64() * f64::from(PER_SECOND);

    // Closing flushes any duplicates that are still on their way.
    proxy.limit_publishes(0);
    for mq in clients {
        mq.close().await?;
    }
    outbox.check_drained().await?;
    let sent = proxy.publishes();
    ensure!(sent >= records, "{sent} of {records} records reached the broker");
    wait_for_depth(&bench.mq, &queue, sent).await?;
    bench.mq.delete_queue(&queue).await?;
    Ok(vec![(sent - records) as f64, 100.0 * (1.0 - records as f64 / capacity).max(0.0)])
}
