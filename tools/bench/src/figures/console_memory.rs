//! The console's memory while it reads large dead letters.

use std::time::Duration;

use acemq::{Client, Queue};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::{
    Figure, Rounds, figure, memory_of,
    relay_memory::{PEAK, delete},
};
use crate::{
    bench::{Bench, publisher},
    program,
};

pub(super) const ABOUT: &str = "the peak memory of `acemq console` while it reads a classic queue \
    of 2 MiB dead letters: a tenth of the messages, and all of them";

pub(super) const FIGURES: &[Figure] =
    &[figure("tenth", "MB", Some(150.0)), figure("peak", "MB", Some(150.0))];

const BODY_BYTES: usize = 2 * 1024 * 1024;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(1_200);

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let tenth = peak(bench, bench.messages.div_ceil(10)).await?;
    Ok(vec![vec![tenth, peak(bench, bench.messages).await?]])
}

/// Returns the peak megabytes.
async fn peak(bench: &Bench, messages: usize) -> Result<f64> {
    let (mq, dlq) = (&bench.mq, format!("{}.dlq", testkit::unique("bench")));
    mq.declare_queue(&Queue::new(&*dlq).classic()).await?;
    let (publisher, body) = (publisher(mq, dlq.clone()), Bytes::from(vec![b'x'; BODY_BYTES]));
    for _ in 0..messages {
        publisher.send(&body).await?;
    }
    let mut command = program::acemq(bench)?;
    command.args(["console", &dlq, "--read-only", "--listen", "0", "--no-management"]);
    let mut console = command.env_remove("ACEMQ_DATABASE_URL").spawn()?;
    // The console holds the messages while it reads them, and then requeues them all.
    wait_until_ready(mq, &dlq, |ready| ready < messages).await?;
    wait_until_ready(mq, &dlq, |ready| ready == messages).await?;
    ensure!(console.try_wait()?.is_none(), "the console has ended");
    let peak = memory_of(console.id().context("the console has ended")?, PEAK)?;
    program::stop(console).await?;
    delete(mq, &dlq).await?;
    Ok(peak)
}

async fn wait_until_ready(
    mq: &Client,
    queue: &str,
    condition: impl Fn(usize) -> bool,
) -> Result<()> {
    let polling = async {
        while !condition(mq.inspect_queue(queue).await?.context("no queue")?.messages.try_into()?) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    timeout(TIMEOUT, polling).await?
}
