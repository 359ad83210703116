//! Compares acemq with the raw client, pair by pair in one run.
//!
//! `tools/bench/README.md` explains how to run it, and `docs/benchmarks/README.md` the results.

mod bench;
mod cited;
mod countdown;
mod distance;
mod events;
mod figures;
mod finding;
mod options;
mod orders;
mod outbox;
mod pairs;
mod peers;
mod raw;
mod report;
mod row;
mod rows;
mod stats;
mod typed;
mod usage;

use std::{thread, time::Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Parser as _;
use tokio::runtime::Runtime;

use self::{
    finding::Finding,
    options::Options,
    report::{Entry, Origin, Report},
    row::Row,
};

/// As on the main thread: the futures of some rows are large.
const STACK_BYTES: usize = 8 << 20;

/// The rows in run and report order, with the slowest last.
fn all_rows() -> Vec<Row> {
    [rows::all(), peers::all(), figures::all()].into_iter().flatten().collect()
}

fn main() -> Result<()> {
    let options = Options::parse();
    if let Some(process) = figures::measured_process(&options) {
        return Runtime::new()?.block_on(process);
    }
    if let Some(contestant) = options.contestant {
        return Runtime::new()?.block_on(contestant.serve());
    }
    let all = all_rows();
    let selected = options.select(&all)?;
    if options.list {
        for row in selected {
            let (rounds, messages) = options.size_of(row);
            println!("{:34} rounds: {rounds:2}  messages: {messages}", row.name);
        }
        return Ok(());
    }
    measure(&options, &selected)
}

fn measure(options: &Options, selected: &[&Row]) -> Result<()> {
    let file = options.report_file();
    let origin = Runtime::new()?.block_on(Origin::current(options))?;
    let mut report = Report { origin, rows: Vec::new() };
    let mut failed = Vec::new();
    for row in selected {
        let entry = run_on_large_stack(options, row)?;
        if entry.findings.iter().any(Finding::fails_the_run) {
            failed.push(entry.row.clone());
        }
        print!("{entry}");
        report.rows.push(entry);
        // After every row, so that an interrupted run keeps its results.
        if let Some(file) = file {
            report.write(file)?;
        }
    }
    ensure!(failed.is_empty(), "these rows failed or broke a limit: {}", failed.join(", "));
    Ok(())
}

fn run_on_large_stack(options: &Options, row: &Row) -> Result<Entry> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(STACK_BYTES);
        thread.spawn_scoped(scope, || run(options, row))?.join().ok().context("a row panicked")
    })
}

fn run(options: &Options, row: &Row) -> Entry {
    let started = Instant::now();
    let (rounds, messages) = options.size_of(row);
    let findings =
        row.run(options).unwrap_or_else(|error| vec![Finding::Failure(format!("{error:#}"))]);
    Entry {
        row: row.name.clone(),
        about: row.about.clone(),
        rounds,
        messages,
        seconds: started.elapsed().as_secs_f64(),
        findings,
    }
}
