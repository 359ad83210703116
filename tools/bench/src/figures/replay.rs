//! The time and memory of a filtered replay as the dead-letter queue grows.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::{Instant, timeout};

use super::{
    Figure, Rounds, figure, memory_of,
    relay_memory::{PEAK, delete},
};
use crate::{
    bench::{Bench, QueueKind::Classic, body, declare, publisher, wait_for_depth},
    program,
};

pub(super) const ABOUT: &str = "`acemq dlq replay --type` of the newest quarter of a classic queue: \
    its time over the time for a tenth of the messages, in pairs, and its peak memory";

pub(super) const FIGURES: &[Figure] = &[
    figure("growth", "times", None),
    figure("time", "s", None),
    figure("peak", "MB", Some(100.0)),
];

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let mut rounds = Vec::with_capacity(bench.rounds);
    for _ in 0..bench.rounds {
        let (small, _) = replay(bench, bench.messages / 10).await?;
        let (large, peak) = replay(bench, bench.messages).await?;
        rounds.push(vec![large / small, large, peak]);
    }
    Ok(rounds)
}

/// Returns the seconds and the peak megabytes.
async fn replay(bench: &Bench, messages: usize) -> Result<(f64, f64)> {
    let mq = &bench.mq;
    let (from, to) = (declare(mq, Classic).await?, declare(mq, Classic).await?);
    let wanted = messages / 4;
    for (kind, count) in [("skipped", messages - wanted), ("wanted", wanted)] {
        publisher(mq, from.clone()).message_type(kind).send_all(&vec![body(); count]).await?;
    }
    let mut command = program::acemq(bench)?;
    command.args(["dlq", "replay", &from, "--exact", "--to", &to, "--type", "wanted"]);
    let started = Instant::now();
    let mut child = command.arg("--no-management").spawn()?;
    let (process, mut peak) = (child.id().context("the replay has ended")?, 0.0);
    let status = loop {
        // The figure is gone once the process has exited.
        peak = memory_of(process, PEAK).unwrap_or(peak);
        if let Ok(status) = timeout(SAMPLE_INTERVAL, child.wait()).await {
            break status?;
        }
    };
    let seconds = started.elapsed().as_secs_f64();
    ensure!(status.success(), "the replay failed: {status}");
    for (queue, count) in [(from, messages - wanted), (to, wanted)] {
        wait_for_depth(mq, &queue, count).await?;
        delete(mq, &queue).await?;
    }
    Ok((seconds, peak))
}
