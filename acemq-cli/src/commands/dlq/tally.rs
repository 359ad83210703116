//! The targets and reasons of the messages that a replay or discard selects.

use std::{collections::BTreeMap, time::SystemTime};

use acemq::replay::QueuedMessage;

use super::{
    breakdown::{Breakdown, Row},
    filter::{Filter, report_undated},
    reason::masked_reason,
    retention, unanswered,
};
use crate::output::Output;

#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) targets: BTreeMap<String, u64>,
    /// Messages that a time filter skipped because they have no time of failure.
    undated: u64,
    /// Messages that a filter skipped because it could not read their body.
    unreadable: u64,
    /// Replayed messages that their receivers may have forgotten.
    forgotten: u64,
    /// Replayed requests whose work was done.
    unanswered: u64,
    pub(crate) reasons: Breakdown,
}

impl Tally {
    /// Counts a message that `filter` does not match, if it could not judge it.
    pub(crate) fn add_skipped(
        &mut self,
        message: &QueuedMessage,
        filter: &Filter,
        now: SystemTime,
    ) {
        if filter.cannot_date(message) {
            self.undated += 1;
        } else if filter.cannot_read(message, now) {
            self.unreadable += 1;
        }
    }

    /// Warns about the messages that `filter` could not judge.
    pub(crate) fn report_skipped(&self, filter: &Filter, queue: &str, output: &Output) {
        report_undated(self.undated, queue, output);
        filter.report_unreadable(self.unreadable, queue, output);
    }

    pub(crate) fn add_target(&mut self, target: &str) {
        *self.targets.entry(target.to_owned()).or_default() += 1;
    }

    pub(crate) fn add_replayed(&mut self, message: &QueuedMessage) {
        self.forgotten += u64::from(retention::may_be_forgotten(message.timestamp()));
        self.unanswered += u64::from(message.reason().is_some_and(unanswered::is_unanswered));
    }

    /// Warns about replayed messages whose work may be done twice.
    pub(crate) fn warn_about_repeats(&self, output: &Output) {
        let warnings = [retention::warning(self.forgotten), unanswered::warning(self.unanswered)];
        for warning in warnings.into_iter().flatten() {
            output.warn(warning);
        }
    }

    pub(crate) fn add_sample(&mut self, message: &QueuedMessage) {
        let reason = message.reason().unwrap_or("(no reason given)");
        let name = match message.has_id() {
            true => message.id().to_owned(),
            false => format!("position {}", message.position()),
        };
        self.reasons.add(masked_reason(message).as_deref().unwrap_or(reason), reason, &name);
    }

    pub(crate) fn print_samples(&self, output: &Output) {
        for Row { count, sample, reason } in self.reasons.rows() {
            output.note(match sample {
                Some(sample) => format!("  {count} like {sample}: {reason}"),
                None => format!("  {count} {reason}"),
            });
        }
    }
}
