//! A contestant's results.

use anyhow::{Context as _, Result, anyhow};
use serde::Serialize;

use super::{
    contestants::{ACEMQ, RAW},
    runner::Runner,
};
use crate::{
    pairs::{Pair, Reading},
    stats::Estimate,
};

/// One contestant in one row.
#[derive(Debug, Serialize)]
pub(crate) struct PeerResult {
    pub(super) name: String,
    pub(super) versions: String,
    pub(super) lacks: String,
    pub(super) remark: String,
    pub(super) writes: Option<String>,
    /// A contestant that failed in any round has the reason, and no numbers.
    pub(super) score: Result<Score, String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Score {
    pub(super) messages_per_second: Estimate,
    /// The ratios of its throughput to each baseline's, per round. Not every row has raw.
    pub(super) over_raw: Option<Estimate>,
    pub(super) over_acemq: Estimate,
    pub(super) cpu_ms_per_thousand: f64,
    /// From the first sample. Later ones include memory that the allocator kept from earlier
    /// connections.
    pub(super) peak_megabytes: f64,
    /// The p50 and p99 in milliseconds, in a latency row.
    pub(super) latency: Option<[Estimate; 2]>,
    samples: Vec<Sample>,
}

/// A contestant's measurements in one round.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Sample {
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    /// Since the process started.
    pub(super) peak_megabytes: f64,
    /// The p50 and p99 in milliseconds, in a latency row.
    pub(super) latency: Option<[f64; 2]>,
}

impl PeerResult {
    /// Fails if either baseline, raw or acemq, has failed.
    pub(super) fn of_all(runners: &[Runner], messages: usize) -> Result<Vec<Self>> {
        let (raw, acemq) = (samples_of(runners, RAW)?, samples_of(runners, ACEMQ)?);
        let result = |runner: &Runner| {
            let score = match &runner.process {
                Ok(_) => Ok(Score::of(&runner.samples, raw, acemq, messages)
                    .context("no measured rounds")?),
                Err(failure) => Err(format!("{failure:#}")),
            };
            Ok(Self {
                name: runner.contestant.name.to_owned(),
                versions: runner.versions.clone(),
                lacks: runner.capability.lacks.to_owned(),
                remark: runner.capability.remark.to_owned(),
                writes: runner.writes.clone(),
                score,
            })
        };
        runners.iter().map(result).collect()
    }
}

/// Pairs acemq's samples with those of the contestant `reference`, without the warm-up.
pub(super) fn pairs(runners: &[Runner], reference: &str) -> Result<Vec<Pair>> {
    let reading = |&Sample { seconds, cpu_seconds, .. }: &Sample| Reading { seconds, cpu_seconds };
    let theirs = samples_of(runners, reference)?.iter().map(reading);
    let ours = samples_of(runners, ACEMQ)?.iter().map(reading);
    Ok(theirs.zip(ours).skip(1).map(|(reference, acemq)| Pair { reference, acemq }).collect())
}

/// Empty if the contestant is not in this row, and an error if it has failed.
fn samples_of<'a>(runners: &'a [Runner], name: &str) -> Result<&'a [Sample]> {
    let runner = runners.iter().find(|runner| runner.contestant.name == name);
    let Some(runner) = runner else { return Ok(&[]) };
    runner.process.as_ref().map_err(|failure| anyhow!("{name} failed: {failure:#}"))?;
    Ok(&runner.samples)
}

impl Score {
    /// Timings exclude each contestant's warm-up sample.
    fn of(samples: &[Sample], raw: &[Sample], acemq: &[Sample], messages: usize) -> Option<Self> {
        let ((first, samples), messages) = (samples.split_first()?, messages as f64);
        let over = |others: &[Sample]| {
            let rounds = samples.iter().zip(others.get(1..)?);
            Estimate::of(rounds.map(|(own, other)| other.seconds / own.seconds).collect())
        };
        let rates = samples.iter().map(|sample| messages / sample.seconds).collect();
        let cpu = Estimate::of(samples.iter().map(|sample| sample.cpu_seconds).collect());
        let quantile = |index: usize| {
            Estimate::of(samples.iter().filter_map(|it| Some(it.latency?[index])).collect())
        };
        Some(Self {
            messages_per_second: Estimate::of(rates)?,
            over_raw: over(raw),
            over_acemq: over(acemq)?,
            cpu_ms_per_thousand: cpu?.median * 1e6 / messages,
            peak_megabytes: first.peak_megabytes,
            latency: quantile(0).zip(quantile(1)).map(Into::into),
            samples: samples.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_per_round_and_skip_warm_up() {
        let samples = |all: [f64; 3]| {
            all.map(|seconds| Sample {
                seconds,
                cpu_seconds: 0.5,
                peak_megabytes: 1.0,
                latency: None,
            })
        };
        let (raw, acemq) = (samples([1.0, 1.0, 2.0]), samples([1.0, 2.0, 4.0]));
        let score = Score::of(&samples([99.0, 4.0, 8.0]), &raw, &acemq, 2_000).unwrap();
        assert_eq!(score.over_raw.map(|ratio| (ratio.low, ratio.high)), Some((0.25, 0.25)));
        assert_eq!((score.over_acemq.median, score.messages_per_second.low), (0.5, 250.0));
        assert_eq!(score.cpu_ms_per_thousand, 250.0);
    }
}
