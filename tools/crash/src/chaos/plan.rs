//! The sequence of faults, determined by the seed and the settings.

use std::time::Duration;

use clap::ValueEnum;

use super::Settings;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Fault {
    WorkerKill,
    WorkerPause,
    WorkerDeploy,
    ClockShift,
    NodeKill,
    NodeRestart,
    NodePause,
    NodeSlow,
    NodeCut,
    NodePartition,
    NodeDisk,
    DatabaseKill,
    DatabaseRestart,
    DatabasePause,
    DatabaseCut,
    DatabaseMute,
    DatabaseDisk,
    DatabasePassword,
}

impl Fault {
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// Each target has a separate plan, and the three run concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Workers,
    Broker,
    Database,
}

impl Target {
    fn faults(self) -> &'static [Fault] {
        match self {
            Self::Workers => &[
                Fault::WorkerKill,
                Fault::WorkerKill,
                Fault::WorkerPause,
                Fault::WorkerDeploy,
                Fault::ClockShift,
            ],
            Self::Broker => &[
                Fault::NodeKill,
                Fault::NodeRestart,
                Fault::NodePause,
                Fault::NodeSlow,
                Fault::NodeCut,
                Fault::NodePartition,
                Fault::NodeDisk,
            ],
            Self::Database => &[
                Fault::DatabaseKill,
                Fault::DatabaseRestart,
                Fault::DatabasePause,
                Fault::DatabaseCut,
                Fault::DatabaseMute,
                Fault::DatabaseDisk,
                Fault::DatabasePassword,
            ],
        }
    }
}

/// One fault of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    /// The quiet period before the fault.
    pub(super) after: Duration,
    pub(super) fault: Fault,
    pub(super) lasts: Duration,
    /// Seeds the choice of its victim.
    pub(super) seed: u64,
}

/// Deals faults from a deck that is reshuffled when empty, so that every kind occurs.
pub(super) struct Plan {
    kinds: Vec<Fault>,
    deck: Vec<Fault>,
    dealt: usize,
    length: Duration,
    outage: Duration,
    calm: Duration,
    random: fastrand::Rng,
}

impl Plan {
    pub(super) fn new(target: Target, settings: &Settings, random: fastrand::Rng) -> Self {
        let mut kinds = target.faults().to_vec();
        kinds.retain(|fault| !settings.without.contains(fault));
        kinds.retain(|fault| *fault != Fault::NodePartition || settings.nodes > 1);
        let outage = Duration::from_millis(settings.outage);
        let calm = if target == Target::Workers { outage / 4 } else { outage * 5 / 2 };
        let length = Duration::from_secs(settings.seconds);
        Self { kinds, deck: Vec::new(), dealt: 0, length, outage, calm, random }
    }

    /// The minimum duration of the plan.
    pub(super) fn length(&self) -> Duration {
        self.length
    }

    /// Returns the next step, or `None` once the time is up and every kind has been dealt.
    pub(super) fn next(&mut self, elapsed: Duration) -> Option<Step> {
        if elapsed >= self.length && self.dealt >= self.kinds.len() {
            return None;
        }
        if self.deck.is_empty() {
            self.deck.clone_from(&self.kinds);
            self.random.shuffle(&mut self.deck);
        }
        self.dealt += 1;
        let fault = self.deck.pop()?;
        // A backlog needs time to outgrow the confirm timeout, and refused logins must span leases.
        let is_long = matches!(fault, Fault::NodeSlow | Fault::DatabasePassword);
        let longest = if is_long { self.outage * 4 } else { self.outage };
        Some(Step {
            fault,
            after: self.calm.mul_f64(0.5 + self.random.f64()),
            lasts: longest.mul_f64(0.2 + 0.8 * self.random.f64()),
            seed: self.random.u64(..),
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    fn steps(line: &str, seed: u64) -> Vec<Step> {
        let matches =
            Settings::augment_args(Command::new("chaos")).get_matches_from(line.split(' '));
        let settings = Settings::from_arg_matches(&matches).unwrap();
        let of = |target| {
            let mut plan = Plan::new(target, &settings, fastrand::Rng::with_seed(seed));
            std::iter::from_fn(move || plan.next(Duration::MAX))
        };
        [Target::Workers, Target::Broker, Target::Database].into_iter().flat_map(of).collect()
    }

    #[test]
    fn seed_determines_plan() {
        assert_eq!(steps("chaos", 1), steps("chaos", 1));
        assert_ne!(steps("chaos", 1), steps("chaos", 2));
    }

    #[test]
    fn short_plan_includes_every_enabled_fault() {
        let steps = steps("chaos --nodes 3 --without node-cut", 1);
        for fault in Fault::value_variants() {
            let is_dealt = steps.iter().any(|step| step.fault == *fault);
            assert_eq!(is_dealt, *fault != Fault::NodeCut, "{fault:?}");
        }
    }
}
