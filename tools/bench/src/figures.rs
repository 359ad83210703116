//! Absolute measurements that have no reference to compare with.

mod consumer_memory;
mod relay_memory;
mod round_trip;
mod topology;

use std::{fs, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::LocalBoxFuture;
use serde::de::DeserializeOwned;
use tokio::process::Command;

use crate::{
    Options,
    bench::Bench,
    finding::{Absolute, Finding, Verdict},
    row::Row,
    stats::Estimate,
};

/// Each round's figures, in their order.
pub(crate) type Rounds = Vec<Vec<f64>>;

/// A measured quantity and its upper limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figure {
    name: &'static str,
    unit: &'static str,
    at_most: Option<f64>,
}

pub(crate) const fn figure(name: &'static str, unit: &'static str, at_most: Option<f64>) -> Figure {
    Figure { name, unit, at_most }
}

impl Figure {
    pub(crate) fn of(self, readings: Vec<f64>) -> Result<Finding> {
        let Self { name, unit, at_most } = self;
        let value = Estimate::of(readings.clone()).context("the figure has no readings")?;
        let verdict = Verdict::at_most(&value, at_most);
        let (name, unit) = (name.to_owned(), unit.to_owned());
        Ok(Finding::Figure(Absolute { name, unit, at_most, value, verdict, readings }))
    }
}

/// The slowest come last.
pub(crate) fn all() -> Vec<Row> {
    vec![
        row("distance/round-trip", round_trip::ABOUT, round_trip::FIGURES, round_trip::run)
            .rounds(101)
            .at_distance(),
        row("topology/growth", topology::ABOUT, topology::FIGURES, topology::run).messages(10_000),
        row(
            "process/consumer",
            consumer_memory::ABOUT,
            consumer_memory::FIGURES,
            consumer_memory::run,
        )
        .rounds(3)
        .messages(200),
        row("relay/memory", relay_memory::ABOUT, relay_memory::FIGURES, relay_memory::run)
            .rounds(1)
            .messages(1_000_000),
    ]
}

/// Figures that are measured together.
fn row(
    name: &str,
    about: &str,
    figures: &'static [Figure],
    rounds: impl AsyncFn(&Bench) -> Result<Rounds> + Send + Sync + 'static,
) -> Row {
    Row::new(name, about, async move |bench| {
        let rounds = rounds(bench).await?;
        let readings =
            |place| rounds.iter().filter_map(|round| round.get(place).copied()).collect();
        figures.iter().enumerate().map(|(place, figure)| figure.of(readings(place))).collect()
    })
}

/// Runs a [`measured_process`], and returns the JSON that it prints.
async fn in_child<T: DeserializeOwned>(bench: &Bench, arguments: &[&str]) -> Result<T> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--broker", &bench.broker, "--postgres", &bench.postgres]).args(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let output = command.spawn()?.wait_with_output().await?;
    ensure!(output.status.success(), "the measured process failed: {}", output.status);
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Returns this process's job if a row started it as a child to measure.
pub(crate) fn measured_process(options: &Options) -> Option<LocalBoxFuture<'_, Result<()>>> {
    Some(match options {
        Options { drain: Some(table), .. } => Box::pin(relay_memory::drain(options, table)),
        Options { hold: Some(queue), .. } => Box::pin(consumer_memory::consume(options, queue)),
        _ => return None,
    })
}

/// This process's peak resident memory, in megabytes.
fn peak_memory() -> Result<f64> {
    let status = fs::read_to_string("/proc/self/status").context("this needs Linux")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    let kilobytes: f64 = line.trim().trim_end_matches("kB").trim().parse()?;
    Ok(kilobytes / 1e3)
}
