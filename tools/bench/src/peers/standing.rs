//! A contestant's results.

use anyhow::{Context as _, Result, anyhow};
use serde::{Deserialize, Serialize};

use super::{
    contestants::{ACEMQ, RAW},
    lane::Lane,
};
use crate::stats::Estimate;

/// One contestant in one row.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Standing {
    pub(super) name: String,
    pub(super) versions: String,
    pub(super) lacks: String,
    pub(super) remark: String,
    pub(super) writes: Option<String>,
    /// A contestant that failed in any round has the reason, and no numbers.
    pub(super) score: Result<Score, String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Score {
    pub(super) messages_per_second: Estimate,
    /// Its throughput over theirs, round by round.
    pub(super) over_raw: Estimate,
    pub(super) over_acemq: Estimate,
    pub(super) cpu_ms_per_thousand: f64,
    /// From the first turn. Later ones include memory that the allocator kept from earlier
    /// connections.
    pub(super) peak_megabytes: f64,
    turns: Vec<Turn>,
}

/// A contestant's measurements in one round.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct Turn {
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    /// Since the process began.
    pub(super) peak_megabytes: f64,
}

impl Standing {
    /// Fails if either baseline, raw or acemq, has failed.
    pub(super) fn of_all(lanes: &[Lane], messages: usize) -> Result<Vec<Self>> {
        let turns_of = |name| {
            let lane = lanes.iter().find(|lane| lane.contestant.name == name);
            let lane = lane.with_context(|| format!("{name} takes no part"))?;
            lane.process.as_ref().map_err(|failure| anyhow!("{name} failed: {failure:#}"))?;
            anyhow::Ok(lane.turns.as_slice())
        };
        let (raw, acemq) = (turns_of(RAW)?, turns_of(ACEMQ)?);
        let standing = |lane: &Lane| {
            let score = match &lane.process {
                Ok(_) => {
                    Ok(Score::of(&lane.turns, raw, acemq, messages).context("no round counts")?)
                }
                Err(failure) => Err(format!("{failure:#}")),
            };
            Ok(Self {
                name: lane.contestant.name.to_owned(),
                versions: lane.versions.clone(),
                lacks: lane.offer.lacks.to_owned(),
                remark: lane.offer.remark.to_owned(),
                writes: lane.writes.clone(),
                score,
            })
        };
        lanes.iter().map(standing).collect()
    }
}

impl Score {
    /// Times leave out the first turn of each, which warms up.
    fn of(turns: &[Turn], raw: &[Turn], acemq: &[Turn], messages: usize) -> Option<Self> {
        let ((first, turns), messages) = (turns.split_first()?, messages as f64);
        let over = |others: &[Turn]| {
            let rounds = turns.iter().zip(others.get(1..)?);
            Estimate::of(rounds.map(|(own, other)| other.seconds / own.seconds).collect())
        };
        let rates = turns.iter().map(|turn| messages / turn.seconds).collect();
        let cpu = Estimate::of(turns.iter().map(|turn| turn.cpu_seconds).collect());
        Some(Self {
            messages_per_second: Estimate::of(rates)?,
            over_raw: over(raw)?,
            over_acemq: over(acemq)?,
            cpu_ms_per_thousand: cpu?.median * 1e6 / messages,
            peak_megabytes: first.peak_megabytes,
            turns: turns.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_per_round_and_skip_warm_up() {
        let turns = |all: [f64; 3]| {
            all.map(|seconds| Turn { seconds, cpu_seconds: 0.5, peak_megabytes: 1.0 })
        };
        let (raw, acemq) = (turns([1.0, 1.0, 2.0]), turns([1.0, 2.0, 4.0]));
        let score = Score::of(&turns([99.0, 4.0, 8.0]), &raw, &acemq, 2_000).unwrap();
        assert_eq!((score.over_raw.low, score.over_raw.high), (0.25, 0.25));
        assert_eq!((score.over_acemq.median, score.messages_per_second.low), (0.5, 250.0));
        assert_eq!(score.cpu_ms_per_thousand, 250.0);
    }
}
