//! Breaks each promise on purpose, and checks that a test notices. `scripts/mutants` runs it at the top
//! of the repository.

mod build;
mod command;
mod copy;
mod list;
mod promises;
mod report;
mod switch;
mod trial;

use std::{fs, num::NonZeroUsize, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::{list::Mutant, trial::Trials};

/// Breaks each promise on purpose, in a copy of the repository, and checks that a test notices.
#[derive(Parser)]
struct Arguments {
    /// Mutants or promises to try, such as ack-before-copy or OB-8. Without any, all are tried and
    /// report.md is written to the folder
    only: Vec<String>,
    /// Only check that the list fits the code and covers the promises
    #[arg(long, conflicts_with = "only")]
    check: bool,
    /// How many mutants are tried at a time
    #[arg(long, default_value = "4")]
    jobs: NonZeroUsize,
    /// Seconds after which a test is stopped
    #[arg(long, default_value = "120")]
    timeout: u64,
    /// Where the copy, its build and the logs are kept
    #[arg(long, default_value = "target/mutants")]
    folder: PathBuf,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run(Arguments::parse()).await else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}

async fn run(Arguments { only, check, jobs, timeout, folder }: Arguments) -> Result<()> {
    let mutants = list::read()?;
    if check {
        println!("{} mutants fit the code and cover the promises", mutants.len());
        return Ok(());
    }
    let chosen = choose(&mutants, &only)?;

    let folder = std::path::absolute(folder)?;
    let (tree, logs) = (folder.join("tree"), folder.join("logs"));
    fs::create_dir_all(&logs).with_context(|| format!("create {}", logs.display()))?;
    let lock = fs::File::create(folder.join("lock"))?;
    lock.try_lock().context("another run uses the folder; wait for it, or give --folder")?;
    // Includes unselected mutants, so that a different selection needs no rebuild.
    copy::update(&tree, &mutants)?;
    let programs = build::test_programs(&tree, &folder.join("target"), &chosen)?;

    let trials = Trials { programs, logs, timeout: Duration::from_secs(timeout) };
    let verdicts: Vec<_> = stream::iter(chosen)
        .map(async |mutant| trials.judge(mutant).await.map(|verdict| (mutant, verdict)))
        .buffer_unordered(jobs.get())
        .inspect_ok(|(mutant, verdict)| println!("{:5} {}: {verdict}", mutant.breaks, mutant.name))
        .try_collect()
        .await?;

    let summary = report::summary(&verdicts);
    let all_caught = verdicts.iter().all(|(_, verdict)| verdict.is_caught());
    if only.is_empty() {
        let file = folder.join("report.md");
        fs::write(&file, report::page(verdicts))
            .with_context(|| format!("write {}", file.display()))?;
    }
    ensure!(all_caught, "{summary}; the tests' output is in {}", trials.logs.display());
    println!("{summary}");
    Ok(())
}

fn choose<'a>(mutants: &'a [Mutant], only: &[String]) -> Result<Vec<&'a Mutant>> {
    let means = |word: &str, mutant: &Mutant| word == mutant.name || word == mutant.breaks;
    for word in only {
        ensure!(
            mutants.iter().any(|mutant| means(word, mutant)),
            "{word} is neither a mutant nor a promise that has one; see {}",
            list::FOLDER
        );
    }
    let wanted = |mutant: &&Mutant| only.is_empty() || only.iter().any(|word| means(word, mutant));
    Ok(mutants.iter().filter(wanted).collect())
}
