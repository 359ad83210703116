//! Backoff for a message whose copy failed, so that its handler does not rerun in a tight loop.
//!
//! Such failures use no attempt, so health reports them while they repeat.

use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;

use crate::{runtime::Condition, util::sync::Mutex};

const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Longer than any backoff. The consumer may never see a success, if another gets the message.
const REPORTED_FOR: Duration = Duration::from_secs(90);

/// The target under which failures are paced that a commit ends. No queue has this name.
pub(super) const COMMIT: &str = "";

/// One consumer's consecutive failures, by target queue.
#[derive(Debug, Default)]
pub(crate) struct Pacing(Mutex<HashMap<String, Failures>>);

#[derive(Debug)]
struct Failures {
    count: u32,
    first: Instant,
    last: Instant,
    reason: String,
}

impl Failures {
    /// Messages that fail together, as at a lost connection, are not a repeat.
    fn is_repeating(&self) -> bool {
        self.last - self.first >= MIN_BACKOFF && self.last.elapsed() < REPORTED_FOR
    }
}

impl Pacing {
    pub(crate) fn succeeded(&self, target: &str) {
        self.0.lock().remove(target);
    }

    /// Counts a failure and returns how long to hold the original.
    pub(crate) fn failed(&self, target: &str, reason: impl Into<String>) -> Duration {
        let last = Instant::now();
        let mut failures = self.0.lock();
        let (before, first) =
            failures.get(target).map_or((0, last), |earlier| (earlier.count, earlier.first));
        let count = before.saturating_add(1);
        failures.insert(target.to_owned(), Failures { count, first, last, reason: reason.into() });
        MIN_BACKOFF.saturating_mul(1 << before.min(16)).min(MAX_BACKOFF)
    }

    /// Counts a commit of unknown outcome and returns how long to hold its message.
    pub(crate) fn commit_unknown(&self) -> Duration {
        self.failed(COMMIT, "the outcome of a handler's commit is unknown")
    }

    /// Names the failure that began first, which may be the cause of the others.
    pub(super) fn condition(&self) -> Option<Condition> {
        let failures = self.0.lock();
        let repeating = failures.values().filter(|failures| failures.is_repeating());
        let Failures { reason, .. } = repeating.min_by_key(|failures| failures.first)?;
        Some(Condition::Degraded(format!("messages are held up by a repeated failure: {reason}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pacing_backoff_doubles_to_a_minute_per_queue() {
        let pacing = Pacing::default();
        let waits: Vec<u64> = (0..8).map(|_| pacing.failed("q.dlq", "full").as_secs()).collect();
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);

        pacing.succeeded("q");
        assert_eq!(pacing.failed("q.dlq", "full").as_secs(), 60);
        assert_eq!(pacing.failed("q.parked", "full").as_secs(), 1);

        pacing.succeeded("q.dlq");
        assert_eq!(pacing.failed("q.dlq", "full").as_secs(), 1);
    }
}
