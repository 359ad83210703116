//! Whether the memory of a batch consumer grows with its backlog.

use anyhow::Result;
use sqlx::PgPool;

use super::{Figure, Rounds, figure, in_child, memory};
use crate::{
    Options,
    bench::{Bench, QueueKind::Classic, declare, send_all, wait_for_depth},
    orders::Orders,
    rows::consumer,
};

pub(super) const ABOUT: &str = "peak memory of an exactly-once consumer with 2 handlers, batches \
    of 100 and prefetch 200, and its ratio to the peak at a tenth of the backlog";

pub(super) const FIGURES: &[Figure] =
    &[figure("peak", "MB", None), figure("peak / peak at a tenth", "", Some(1.1))];

const HANDLERS: usize = 2;

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    super::peak_and_growth(bench, peak).await
}

async fn peak(bench: &Bench, messages: usize) -> Result<f64> {
    let queue = declare(&bench.mq, Classic).await?;
    send_all(bench.mq.clone(), queue.clone(), messages).await?;
    let peak = in_child(bench, &["--batches", &queue, "--messages", &messages.to_string()]).await?;
    wait_for_depth(&bench.mq, &queue, 0).await?;
    bench.mq.delete_queue(&queue).await?;
    Ok(peak)
}

/// The child process: consumes a queue and prints its peak memory.
pub(super) async fn consume(options: &Options, queue: &str) -> Result<()> {
    let mq = acemq::connect(&options.broker).client_name("bench").await?;
    let orders = Orders::create_in(PgPool::connect(&options.postgres).await?).await?;
    let messages = options.messages_of(0);
    orders.in_batches(consumer(&mq, queue, HANDLERS), messages).await?;
    println!("{}", memory("VmHWM")?);
    orders.check_and_clear(messages).await?;
    orders.remove().await?;
    Ok(mq.close().await?)
}
