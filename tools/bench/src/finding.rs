//! Results computed from readings.

use std::fmt;

use anyhow::{Context as _, Result};
use serde::Serialize;

use crate::{
    pairs::{Pair, Reading},
    peers::PeerResult,
    stats::{CONFIDENCE, Estimate},
};

/// One result of a row. Each kind has its section in the report.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Finding {
    Comparison(Comparison),
    Peers(Vec<PeerResult>),
    Figure(Absolute),
    Failure(String),
}

/// The quantity that a ratio compares, and its limit.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Measure {
    /// acemq's time divided by the reference's, with an upper limit.
    Time { at_most: Option<f64> },
    /// acemq's throughput divided by the reference's, with a lower limit.
    Throughput { at_least: Option<f64> },
}

/// acemq against a reference.
#[derive(Debug, Serialize)]
pub(crate) struct Comparison {
    pub(crate) measure: Measure,
    /// acemq over the reference, pair by pair.
    pub(crate) ratio: Estimate,
    pub(crate) verdict: Verdict,
    pub(crate) acemq: Medians,
    pub(crate) reference: Medians,
    messages: usize,
    pairs: Vec<Pair>,
}

/// The medians of one side's readings.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Medians {
    pub(crate) messages_per_second: f64,
    pub(crate) cpu_ms_per_thousand: f64,
}

/// A number that has a unit.
#[derive(Debug, Serialize)]
pub(crate) struct Absolute {
    pub(crate) name: String,
    pub(crate) unit: String,
    pub(crate) at_most: Option<f64>,
    pub(crate) value: Estimate,
    pub(crate) verdict: Verdict,
    pub(crate) readings: Vec<f64>,
}

/// Whether the limit is met.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    /// The whole interval is within the limit.
    Kept,
    /// The limit lies inside the interval, or there are too few pairs.
    Unclear,
    /// The whole interval is beyond the limit.
    Broken,
    /// There is no limit.
    None,
}

impl Finding {
    pub(crate) fn verdict(&self) -> Option<&Verdict> {
        match self {
            Self::Comparison(comparison) => Some(&comparison.verdict),
            Self::Figure(figure) => Some(&figure.verdict),
            Self::Peers(_) | Self::Failure(_) => None,
        }
    }

    pub(crate) fn fails_the_run(&self) -> bool {
        matches!(self, Self::Failure(_)) || self.verdict() == Some(&Verdict::Broken)
    }
}

impl Measure {
    pub(crate) const FOR_INFORMATION: Self = Self::Throughput { at_least: None };

    pub(crate) const fn time_at_most(limit: f64) -> Self {
        Self::Time { at_most: Some(limit) }
    }

    pub(crate) const fn throughput_at_least(limit: f64) -> Self {
        Self::Throughput { at_least: Some(limit) }
    }
}

impl Comparison {
    pub(crate) fn of(measure: Measure, messages: usize, pairs: Vec<Pair>) -> Result<Self> {
        let ratio = |Pair { reference, acemq }: &Pair| match measure {
            Measure::Time { .. } => acemq.seconds / reference.seconds,
            Measure::Throughput { .. } => reference.seconds / acemq.seconds,
        };
        let ratio = Estimate::of(pairs.iter().map(ratio).collect()).context("no pairs")?;
        let verdict = match measure {
            Measure::Time { at_most } => Verdict::at_most(&ratio, at_most),
            Measure::Throughput { at_least } => Verdict::at_least(ratio.low, ratio.high, at_least),
        };
        let too_few = ratio.confidence < CONFIDENCE && verdict != Verdict::None;
        let verdict = if too_few { Verdict::Unclear } else { verdict };
        let medians = |side: fn(&Pair) -> Reading| {
            let readings: Vec<_> = pairs.iter().map(side).collect();
            Medians::of(&readings, messages).context("a reading took no time")
        };
        let (acemq, reference) = (medians(|pair| pair.acemq)?, medians(|pair| pair.reference)?);
        Ok(Self { measure, ratio, verdict, acemq, reference, messages, pairs })
    }
}

impl Medians {
    fn of(readings: &[Reading], messages: usize) -> Option<Self> {
        let per_message = |of: fn(&Reading) -> Option<f64>| {
            let values = readings.iter().map(of).collect::<Option<_>>()?;
            Some(Estimate::of(values)?.median / messages as f64)
        };
        Some(Self {
            // JSON has no infinity: the report could not be read again.
            messages_per_second: per_message(|it| (it.seconds > 0.0).then_some(it.seconds))?
                .recip(),
            cpu_ms_per_thousand: per_message(|it| Some(it.cpu_seconds))? * 1e6,
        })
    }
}

impl Verdict {
    /// [`at_least`](Self::at_least) with negated values.
    pub(crate) fn at_most(value: &Estimate, limit: Option<f64>) -> Self {
        Self::at_least(-value.high, -value.low, limit.map(|limit| -limit))
    }

    fn at_least(low: f64, high: f64, limit: Option<f64>) -> Self {
        match limit {
            None => Self::None,
            Some(limit) if low >= limit => Self::Kept,
            Some(limit) if high < limit => Self::Broken,
            Some(_) => Self::Unclear,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kept => "kept",
            Self::Unclear => "unclear",
            Self::Broken => "broken",
            Self::None => "for information",
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Compares readings of 100 messages, given as seconds for the reference and for acemq.
    pub(crate) fn compared(measure: Measure, pairs: &[(f64, f64)]) -> Comparison {
        let reading = |seconds| Reading { seconds, cpu_seconds: seconds / 2.0 };
        let pair = |&(theirs, ours)| Pair { reference: reading(theirs), acemq: reading(ours) };
        Comparison::of(measure, 100, pairs.iter().map(pair).collect()).unwrap()
    }

    #[test]
    fn cpu_time_is_per_thousand_messages() {
        let ours = compared(Measure::FOR_INFORMATION, &[(1.0, 2.0)]).acemq;
        assert_eq!(ours.cpu_ms_per_thousand, 1e4);
    }

    #[test]
    fn time_ratio_is_checked_against_ceiling() {
        let measure = Measure::Time { at_most: Some(1.05) };
        let slow = compared(measure, &[(1.0, 1.2); 6]);
        assert_eq!((slow.ratio.median, slow.verdict), (1.2, Verdict::Broken));
        assert_eq!(compared(measure, &[(1.0, 1.04); 6]).verdict, Verdict::Kept);
    }

    #[test]
    fn throughput_ratio_is_checked_against_floor() {
        let measure = Measure::Throughput { at_least: Some(0.9) };
        let slow = compared(measure, &[(1.0, 2.0); 6]);
        assert_eq!((slow.ratio.median, slow.verdict), (0.5, Verdict::Broken));
        assert_eq!(
            (slow.reference.messages_per_second, slow.acemq.messages_per_second),
            (100.0, 50.0)
        );
        assert_eq!(compared(measure, &[(1.0, 0.5); 6]).verdict, Verdict::Kept);
    }

    #[test]
    fn broken_limit_fails_the_run_but_unclear_does_not() {
        let slow = |pairs| Finding::Comparison(compared(Measure::time_at_most(1.0), pairs));
        assert!(slow(&[(1.0, 2.0); 6]).fails_the_run());
        assert!(!slow(&[(1.0, 2.0); 5]).fails_the_run());
    }

    #[test]
    fn fewer_than_six_pairs_are_unclear() {
        for ours in [0.5, 2.0] {
            let few = compared(Measure::time_at_most(1.0), &[(1.0, ours); 5]);
            assert_eq!(few.verdict, Verdict::Unclear);
        }
    }

    #[test]
    fn limit_inside_interval_is_unclear() {
        let measure = Measure::Throughput { at_least: Some(0.9) };
        let mixed = [(1.0, 1.0), (1.0, 1.25), (1.0, 1.0), (1.0, 1.25), (1.0, 1.0), (1.0, 1.25)];
        assert_eq!(compared(measure, &mixed).verdict, Verdict::Unclear);
    }
}
