//! The CLI: relay memory and dead-letter listing speed.

use acemq::{HandlerError, Message, codec::RawBytes, outbox::OutboxStore as _};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use tokio::time::Instant;

use super::{
    Figure, Rounds, figure, memory_of,
    relay_memory::{PEAK, delete},
};
use crate::{
    bench::{Bench, QueueKind::Classic, declare, send_all, wait_for_depth, wait_for_min_depth},
    outbox, program,
};

pub(super) const MEMORY: &str = "peak memory of `acemq relay --listen` draining a backlog with \
    default settings and no metrics scrapes, and its growth after the first fifth of the records";
pub(super) const LIST: &str = "wall time of `acemq dlq list QUEUE.dlq --json`";

pub(super) const MEMORY_FIGURES: &[Figure] =
    &[figure("peak", "MB", Some(60.0)), figure("growth", "MB", Some(10.0))];
pub(super) const LIST_FIGURES: &[Figure] = &[figure("listed", "s", Some(3.0))];

/// One reading, since it takes minutes.
pub(super) async fn memory(bench: &Bench) -> Result<Rounds> {
    outbox::in_postgres(bench, async |outbox| {
        let mut command = program::relay(bench, &outbox.table)?;
        let queue = declare(&bench.mq, Classic).await?;
        outbox.fill(&bench.mq, &queue, bench.messages).await?;
        let relay = command.spawn()?;
        let process = relay.id().context("the relay has ended")?;
        wait_for_min_depth(&bench.mq, &queue, bench.messages.div_ceil(5)).await?;
        let early = memory_of(process, PEAK)?;
        wait_for_min_depth(&bench.mq, &queue, bench.messages).await?;
        let peak = memory_of(process, PEAK)?;
        program::stop(relay).await?;
        wait_for_depth(&bench.mq, &queue, bench.messages).await?;
        ensure!(outbox.store.pending_count().await? == 0, "the outbox is not empty");
        delete(&bench.mq, &queue).await?;
        Ok(vec![vec![peak, peak - early]])
    })
    .await
}

pub(super) async fn list(bench: &Bench) -> Result<Rounds> {
    let mut command = program::acemq(bench)?;
    let dlq = dead_letters(bench).await?;
    command.args(["dlq", "list", &dlq]);
    let measured = async {
        let mut rounds = Vec::with_capacity(bench.rounds);
        for _ in 0..bench.rounds {
            let started = Instant::now();
            let output = command.spawn()?.wait_with_output().await?;
            rounds.push(vec![started.elapsed().as_secs_f64()]);
            ensure!(output.status.success(), "listing failed: {}", output.status);
            let listed = str::from_utf8(&output.stdout)?.lines().count();
            ensure!(listed == bench.messages, "{listed} of {} were listed", bench.messages);
            wait_for_depth(&bench.mq, &dlq, bench.messages).await?;
        }
        Ok(rounds)
    };
    let rounds = measured.await;
    bench.mq.delete_queue(&dlq).await?;
    rounds
}

/// Fills a dead-letter queue by running a consumer that rejects every message.
async fn dead_letters(bench: &Bench) -> Result<String> {
    let mq = &bench.mq;
    let queue = declare(mq, Classic).await?;
    send_all(mq.clone(), queue.clone(), bench.messages).await?;
    let reject = |_: Message<Bytes>| async {
        Err::<(), _>(HandlerError::from(acemq::fatal("out of stock")))
    };
    let consumer = mq.consumer::<Bytes>(&*queue).codec(RawBytes::default());
    let consumer = consumer.prefetch(200).concurrency(200).start(reject).await?;
    let dlq = format!("{queue}.dlq");
    wait_for_min_depth(mq, &dlq, bench.messages).await?;
    consumer.close().await?;
    mq.delete_queue(&format!("{queue}.parked")).await?;
    mq.delete_queue(&queue).await?;
    Ok(dlq)
}
