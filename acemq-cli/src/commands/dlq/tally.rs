//! The targets and reasons of the messages that a replay or discard selects.

use std::{cmp::Reverse, collections::BTreeMap};

use acemq::QueuedMessage;

use super::reason::masked_reason;
use crate::output::{Output, counted};

/// How many reasons a preview shows.
const SAMPLES: usize = 8;

#[derive(Default)]
pub(super) struct Tally {
    pub(super) targets: BTreeMap<String, u64>,
    /// Messages that a time filter skipped because they have no time of failure.
    pub(super) undated: u64,
    /// By masked reason: the count and a description of the first message.
    samples: BTreeMap<Option<String>, (u64, String)>,
    /// Messages whose reason is not among the samples.
    others: u64,
}

impl Tally {
    pub(super) fn add_target(&mut self, target: &str) {
        *self.targets.entry(target.to_owned()).or_default() += 1;
    }

    pub(super) fn add_sample(&mut self, message: &QueuedMessage) {
        let reason = masked_reason(message);
        if self.samples.len() == SAMPLES && !self.samples.contains_key(&reason) {
            self.others += 1;
            return;
        }
        let first = || {
            let name = match message.has_id() {
                true => message.id().to_owned(),
                false => format!("position {}", message.position()),
            };
            (0, format!("{name}: {}", message.reason().unwrap_or("(no reason given)")))
        };
        self.samples.entry(reason).or_insert_with(first).0 += 1;
    }

    pub(super) fn print_samples(&self, output: &Output) {
        let mut samples = Vec::from_iter(self.samples.values());
        samples.sort_by_key(|(count, _)| Reverse(*count));
        for (count, first) in samples {
            output.note(format!("  {count} like {first}"));
        }
        if self.others > 0 {
            output.note(format!("  {} with other reasons", counted(self.others, "message")));
        }
    }
}
