//! Kills processes and servers while messages flow, then checks that none was lost or wrongly
//! duplicated.
//!
//! The driver (`run`) starts workers from this same program (`role`), injects the scenario's faults
//! (`attack`, `drill`) and lets the remaining work finish (`settle`). It then compares the workers'
//! ledgers with the database and the broker (`history`).
//!
//! `chaos` adds the rest of an order system (`shop`), a cluster, and more kinds of faults.

mod attack;
mod chaos;
mod drill;
mod entities;
mod events;
mod fleet;
mod history;
mod ledger;
mod names;
mod observer;
mod report;
mod role;
mod run;
mod run_log;
mod scenario;
mod servers;
mod settle;
mod shop;
mod switch;
mod tables;
mod workload;

use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Parser, Subcommand};

use self::{role::Task, run::Settings, scenario::Scenario};

/// Kills processes and servers while messages flow, then checks that none was lost or wrongly
/// duplicated.
///
/// Exits with 0 if all rules hold, 1 if one is broken or the run fails, and 3 if a private server
/// is not installed.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(flatten)]
    settings: Option<Settings>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs a whole order system under every kind of fault, in private namespaces. Needs root.
    Chaos(chaos::Settings),
    /// Runs one worker process. Used by the driver.
    #[command(hide = true)]
    Work(Task),
}

#[tokio::main]
async fn main() -> ExitCode {
    match dispatch(Arguments::parse()).await {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn dispatch(arguments: Arguments) -> Result<ExitCode> {
    let (as_json, report) = match arguments.command {
        Some(Command::Work(task)) => return role::work(task).await.map(|()| ExitCode::SUCCESS),
        Some(Command::Chaos(settings)) => {
            let faketime = testkit::namespaces_and_faketime();
            match settings.sandbox.clone() {
                Some(folder) => (settings.json, chaos::run(&settings, folder, faketime).await?),
                None => return chaos::enter_sandbox(settings.keep),
            }
        }
        None => {
            let settings = arguments.settings.context("name a scenario; --help lists them")?;
            if settings.scenario == Scenario::Nodes && settings.sandbox.is_none() {
                testkit::namespaces_and_faketime();
                return chaos::enter_sandbox(settings.keep);
            }
            (settings.json, run::run(settings).await?)
        }
    };
    if as_json {
        println!("{:#}", report.json());
    } else {
        print!("{report}");
    }
    Ok(if report.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
