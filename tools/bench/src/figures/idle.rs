//! The cost of an idle client.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;

use super::{Figure, Rounds, figure, in_child, memory};
use crate::{Options, bench::Bench};

pub(super) const ABOUT: &str = "memory per additional idle client (ten clients, two connections \
    each), and thread wake-ups per connection in 30 s; with a 60 s heartbeat timeout, one \
    heartbeat is sent and one received in that time";

pub(super) const FIGURES: &[Figure] = &[
    figure("memory of a client", "MB", Some(5.0)),
    figure("wake-ups of a connection", "", Some(10.0)),
];

const CLIENTS: usize = 10;
const IDLE: Duration = Duration::from_secs(30);
/// The delay between connecting and measuring.
const SETTLE: Duration = Duration::from_secs(2);

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let mut rounds = Vec::with_capacity(bench.rounds);
    for _ in 0..bench.rounds {
        rounds.push(in_child(bench, &["--idle"]).await?);
    }
    Ok(rounds)
}

/// The child process: connects, idles and prints its memory use and wake-ups.
pub(super) async fn idle(options: &Options) -> Result<()> {
    let separator = if options.broker.contains('?') { '&' } else { '?' };
    let broker = format!("{}{separator}heartbeat=60", options.broker);
    let mut clients = vec![acemq::connect(&broker).client_name("bench").await?];
    sleep(SETTLE).await;
    let before = memory("VmRSS")?;
    for _ in 0..CLIENTS {
        clients.push(acemq::connect(&broker).client_name("bench").await?);
    }
    sleep(SETTLE).await;
    let per_client = (memory("VmRSS")? - before) / CLIENTS as f64;
    let woken = wake_ups()?;
    sleep(IDLE).await;
    let woken = wake_ups()? - woken;
    for client in &clients {
        ensure!(client.is_ready(), "a connection was lost");
        client.close().await?;
    }
    let per_connection = woken / (2 * clients.len()) as f64;
    println!("{}", serde_json::to_string(&[per_client, per_connection])?);
    Ok(())
}

/// Sums the voluntary context switches of all threads. Each one ends with a wake-up.
fn wake_ups() -> Result<f64> {
    let mut sum = 0.0;
    for thread in fs::read_dir("/proc/self/task").context("this needs Linux")? {
        let status = fs::read_to_string(thread?.path().join("status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        sum += line.context("no switches")?.trim().parse::<f64>()?;
    }
    Ok(sum)
}
