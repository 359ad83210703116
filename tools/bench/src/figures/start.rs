//! The startup time of the CLI's relay, against a process that only connects.

use anyhow::Result;
use sqlx::PgPool;
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
};

use super::{Figure, Rounds, child, figure};
use crate::{
    Options,
    bench::Bench,
    outbox,
    pairs::{Pair, Reading, alternate, timed_with_output},
    program,
    raw::Raw,
};

pub(super) const ABOUT: &str = "the time from starting `acemq relay --listen` on an empty outbox \
    until it is connected, serves its metrics and has made its first claim, over the time that a \
    process takes to connect with lapin and sqlx, in pairs";

pub(super) const FIGURES: &[Figure] =
    &[figure("time / time to connect", "", Some(2.0)), figure("time", "ms", None)];

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let pairs = outbox::in_postgres(bench, async |outbox| {
        let reference = async || until_active(child(bench, &["--connect"])?).await;
        let relay = async || until_active(program::relay(bench, &outbox.table)?).await;
        alternate(bench.rounds, reference, relay).await
    })
    .await?;
    let figures =
        |Pair { reference, acemq }| vec![acemq.seconds / reference.seconds, acemq.seconds * 1e3];
    Ok(pairs.into_iter().map(figures).collect())
}

async fn until_active(mut command: Command) -> Result<Reading> {
    let (took, process) = timed_with_output(async move {
        let mut process = command.spawn()?;
        program::wait_until_active(&mut process).await?;
        Ok(process)
    })
    .await?;
    program::stop(process).await?;
    Ok(took)
}

/// The child process: connects to both servers, and then logs and stops as the relay does.
pub(super) async fn connect(options: &Options) -> Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    let pool = PgPool::connect(&options.postgres).await?;
    let raw = Raw::connect(&options.broker).await?;
    println!("{}", serde_json::json!({ "event": "active" }));
    terminated.recv().await;
    pool.close().await;
    raw.close().await
}
