//! Counts the pages that sagas and the CLI read in old PostgreSQL tables.
//!
//! README.md has the command and the method.

mod from_start;
mod sagas;
mod server;
mod tools;

use std::process::ExitCode;

use self::server::Server;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Two measurements in pages, and the limit of their ratio.
struct Pair {
    name: &'static str,
    baseline: f64,
    measured: f64,
    limit: f64,
}

impl Pair {
    /// Prints a row of the table, and returns whether it is within its limit.
    fn report(&self) -> bool {
        let Self { name, baseline, measured, limit } = self;
        let ratio = measured / baseline;
        println!("| {name} | {baseline:.0} | {measured:.0} | {ratio:.3} | {limit} |");
        ratio <= *limit
    }
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    // `cargo bench` adds a flag.
    let mut parts = Vec::from_iter(std::env::args().skip(1).filter(|word| word != "--bench"));
    if parts.is_empty() {
        parts = ["finished", "snapshot", "tools"].map(str::to_owned).into();
    }
    println!("| Work | Baseline | Measured | Ratio | Limit |\n|---|--:|--:|--:|--:|");
    let mut is_within_limits = true;
    for part in parts {
        let pairs = match &*part {
            "finished" => vec![sagas::beside_finished().await?],
            "snapshot" => vec![sagas::behind_snapshot().await?],
            "tools" => tools::with_more_history().await?,
            _ => return Err(format!("no part {part}: use finished, snapshot or tools").into()),
        };
        for pair in pairs {
            is_within_limits &= pair.report();
        }
    }
    Ok(if is_within_limits { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
