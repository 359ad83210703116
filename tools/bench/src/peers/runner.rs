//! Runs one contestant through the rounds of a row.

use std::time::{Duration, Instant};

use anyhow::Result;
use contest::Kind;

use super::{
    contestants::{Capability, Contestant},
    fixture::Fixture,
    process::Process,
    results::Sample,
};
use crate::bench::Bench;

/// A contestant that is silent for this long has hung.
const REPLY_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) struct Runner {
    pub(super) contestant: &'static Contestant,
    pub(super) capability: &'static Capability,
    pub(super) versions: String,
    /// The process, or the failure that eliminated it.
    pub(super) process: Result<Process>,
    /// The first sample is a warm-up.
    pub(super) samples: Vec<Sample>,
    /// The properties and headers of a message that it left in the queue.
    pub(super) writes: Option<String>,
}

impl Runner {
    /// `None` for a contestant that does not do this job.
    pub(super) fn open(contestant: &'static Contestant, kind: Kind) -> Option<Self> {
        Some(Self {
            contestant,
            capability: contestant
                .capabilities
                .iter()
                .find(|capability| capability.kind == kind)?,
            versions: contestant
                .versions()
                .map_or_else(|_| "unknown".to_owned(), |all| all.join(", ")),
            process: contestant
                .command()
                .and_then(|command| Process::start(command, REPLY_TIMEOUT)),
            samples: Vec::new(),
            writes: None,
        })
    }

    /// A contestant that fails skips the rest of the row. Only the benchmark's own errors are
    /// returned.
    pub(super) async fn run_round(&mut self, bench: &Bench, window: u16) -> Result<()> {
        let Ok(process) = &mut self.process else { return Ok(()) };
        let kind = self.capability.kind;
        let fixture = Fixture::create(bench, kind, window, self.contestant.content(kind)).await?;
        let filled = fixture.fill().await;
        if filled.is_ok() {
            match measure(process, &fixture).await {
                Ok((sample, writes)) => {
                    self.samples.push(sample);
                    self.writes = writes;
                }
                Err(failure) => self.process = Err(failure),
            }
        }
        filled.and(fixture.remove().await)
    }
}

async fn measure(process: &mut Process, fixture: &Fixture<'_>) -> Result<(Sample, Option<String>)> {
    process.exchange(&serde_json::to_string(&fixture.job)?, "ready").await?;
    let (before, started) = (process.cpu_time()?, Instant::now());
    process.exchange("go", "done").await?;
    fixture.wait_until_delivered().await?;
    let sample = Sample {
        seconds: started.elapsed().as_secs_f64(),
        cpu_seconds: process.cpu_time()?.seconds_since(&before),
        peak_megabytes: process.peak_megabytes()?,
        latency: fixture.latency().await?,
    };
    process.exchange("close", "closed").await?;
    Ok((sample, fixture.verify().await?))
}
