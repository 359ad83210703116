//! The monitor's latest samples.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use acemq::outbox::OutboxCounts;

use super::census::Census;
use crate::{commands::doctor::Finding, exit::Exit, failure::Failure};

/// How many samples a chart shows.
pub(super) const SAMPLES: usize = 60;

pub(super) type Reading<T> = Result<T, Arc<Failure>>;

/// The latest that is known. `None` and empty maps mean that the first answer is pending.
#[derive(Default)]
pub(super) struct Readings {
    pub(super) queues: Option<Reading<BTreeMap<String, Series>>>,
    pub(super) outboxes: BTreeMap<String, Reading<Backlog>>,
    pub(super) sagas: BTreeMap<String, Reading<Census>>,
    pub(super) broker_findings: Vec<Finding>,
    pub(super) database_findings: Vec<Finding>,
    /// How many searches and filters have asked for a sample of the queues.
    pub(super) asked: u64,
    /// How many of those were made before the latest sample began.
    pub(super) answered: u64,
}

impl Readings {
    pub(super) fn depths(&self) -> impl Iterator<Item = (&String, &Series)> {
        self.queues.iter().flatten().flatten()
    }

    /// Whether an operator is waiting for a sample, which may reveal new dead letters.
    pub(super) fn is_awaited(&self) -> bool {
        self.answered < self.asked
    }

    pub(super) fn database_outage(&self) -> Option<Arc<Failure>> {
        let mut failures = self.outboxes.values().filter_map(|reading| reading.as_ref().err());
        failures.find(|failure| failure.exit() == Exit::Unreachable).cloned()
    }
}

/// The unpublished records of an outbox.
pub(super) struct Backlog {
    pub(super) counts: OutboxCounts,
    /// Records that have failed and have attempts left.
    pub(super) failing: u64,
    pub(super) pending: Series,
}

/// Recent samples, oldest first.
#[derive(Clone, Default)]
pub(super) struct Series(pub(super) VecDeque<u64>);

impl Series {
    pub(super) fn latest(&self) -> u64 {
        self.0.back().copied().unwrap_or_default()
    }

    pub(super) fn with(mut self, sample: u64) -> Self {
        if self.0.len() == SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(sample);
        self
    }
}
