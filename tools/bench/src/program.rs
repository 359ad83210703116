//! Runs the `acemq` CLI as a child process.

use std::{env, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;
use testkit::Signal;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
    time::timeout,
};

use crate::bench::Bench;

/// The timeout for a relay to start or stop.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the CLI from this binary's folder, and so the same profile, with a clean environment.
pub(crate) fn acemq(bench: &Bench) -> Result<Command> {
    let binary = env::current_exe()?.with_file_name("acemq");
    ensure!(
        binary.is_file(),
        "there is no {}; build it in the same profile: cargo build --release -p acemq-cli",
        binary.display()
    );
    let mut command = Command::new(binary);
    command.env_clear().env("ACEMQ_URL", &bench.broker).env("ACEMQ_DATABASE_URL", &bench.postgres);
    command.arg("--json").stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    Ok(command)
}

/// `acemq relay` on a table of PostgreSQL, recording and serving its metrics.
pub(crate) fn relay(bench: &Bench, table: &str) -> Result<Command> {
    let mut command = acemq(bench)?;
    command.args(["relay", "--listen", "127.0.0.1:0", "--table", table]);
    Ok(command)
}

/// Reads a relay's log until it has made its first claim.
pub(crate) async fn wait_until_active(relay: &mut Child) -> Result<()> {
    let mut log = BufReader::new(relay.stdout.as_mut().context("the relay has no log")?).lines();
    while let Some(line) = timeout(TIMEOUT, log.next_line()).await?? {
        if serde_json::from_str::<Value>(&line)?["event"] == "active" {
            return Ok(());
        }
    }
    bail!("the relay ended before it was active")
}

/// Sends SIGTERM and expects exit code 0.
pub(crate) async fn stop(relay: Child) -> Result<()> {
    testkit::signal(relay.id().context("the relay has ended")?, Signal::TERM);
    let status = timeout(TIMEOUT, relay.wait_with_output()).await??.status;
    ensure!(status.success(), "the relay failed: {status}");
    Ok(())
}
