//! Backoff for a message whose copy failed, so that its handler does not rerun in a tight loop.
//!
//! Such failures use no attempt, so health reports them while they repeat.

use std::{collections::HashMap, fmt, time::Duration};

use tokio::time::Instant;

use crate::{runtime::Condition, util::sync::Mutex};

const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Longer than any backoff. The consumer may never see a success, if another gets the message.
const REPORTED_FOR: Duration = Duration::from_secs(90);

/// Where a delivery is held up. Failures count per target, until the next success there.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Target {
    /// A queue, or the next stop of a pipeline.
    Named(String),
    /// The handler's transaction, including the output that it records.
    Commit,
    /// Any requester.
    Reply,
}

impl Target {
    pub(crate) fn queue(name: &str) -> Self {
        Self::Named(name.to_owned())
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Named(name) => name,
            Self::Commit => "the database",
            Self::Reply => "the requester",
        })
    }
}

/// One consumer's consecutive failures.
#[derive(Debug, Default)]
pub(crate) struct Pacing(Mutex<HashMap<Target, Failures>>);

#[derive(Debug)]
struct Failures {
    count: u32,
    first: Instant,
    last: Instant,
    reason: String,
}

impl Failures {
    /// A lost connection fails many messages at once, which is no lasting fault. So the failures have to be at
    /// least one backoff apart.
    fn is_repeating(&self) -> bool {
        self.last - self.first >= MIN_BACKOFF && self.last.elapsed() < REPORTED_FOR
    }
}

impl Pacing {
    pub(crate) fn succeeded(&self, target: &Target) {
        self.0.lock().remove(target);
    }

    /// Counts a failure and returns how long to hold the original.
    pub(crate) fn failed(&self, target: &Target, reason: impl Into<String>) -> Duration {
        let last = Instant::now();
        let mut failures = self.0.lock();
        let (before, first) =
            failures.get(target).map_or((0, last), |earlier| (earlier.count, earlier.first));
        let count = before.saturating_add(1);
        failures.insert(target.clone(), Failures { count, first, last, reason: reason.into() });
        MIN_BACKOFF.saturating_mul(1 << before.min(16)).min(MAX_BACKOFF)
    }

    /// Counts a commit of unknown outcome and returns how long to hold its message.
    pub(crate) fn commit_unknown(&self) -> Duration {
        self.failed(&Target::Commit, "the outcome of a handler's commit is unknown")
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
        let [queue, dlq, parked] = ["q", "q.dlq", "q.parked"].map(Target::queue);
        let waits: Vec<u64> = (0..8).map(|_| pacing.failed(&dlq, "full").as_secs()).collect();
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);

        pacing.succeeded(&queue);
        assert_eq!(pacing.failed(&dlq, "full").as_secs(), 60);
        assert_eq!(pacing.failed(&parked, "full").as_secs(), 1);

        pacing.succeeded(&dlq);
        assert_eq!(pacing.failed(&dlq, "full").as_secs(), 1);
    }
}
