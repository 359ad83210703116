//! Backoff for a message whose copy failed, so that its handler does not rerun in a tight loop.

use std::{collections::HashMap, time::Duration};

use crate::util::sync::Mutex;

const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The target under which commits of unknown outcome are paced. No queue has this name.
pub(crate) const COMMIT: &str = "";

/// One consumer's consecutive failures, by target queue.
#[derive(Debug, Default)]
pub(crate) struct Pacing(Mutex<HashMap<String, u32>>);

impl Pacing {
    pub(crate) fn succeeded(&self, target: &str) {
        self.0.lock().remove(target);
    }

    /// Counts a failure and returns how long to hold the original.
    pub(crate) fn failed(&self, target: &str) -> Duration {
        let mut failures = self.0.lock();
        let before = failures.entry(target.to_owned()).or_default();
        let wait = MIN_BACKOFF.saturating_mul(1 << (*before).min(16)).min(MAX_BACKOFF);
        *before = before.saturating_add(1);
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pacing_backoff_doubles_to_a_minute_per_queue() {
        let pacing = Pacing::default();
        let waits: Vec<u64> = (0..8).map(|_| pacing.failed("q.dlq").as_secs()).collect();
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);

        pacing.succeeded("q");
        assert_eq!(pacing.failed("q.dlq").as_secs(), 60);
        assert_eq!(pacing.failed("q.parked").as_secs(), 1);

        pacing.succeeded("q.dlq");
        assert_eq!(pacing.failed("q.dlq").as_secs(), 1);
    }
}
