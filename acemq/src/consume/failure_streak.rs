//! Detects a handler that only fails, long before its retries end in dead letters.

use std::{
    collections::HashSet,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::time::Instant;

use crate::{runtime::Condition, util::sync::Mutex};

/// Fewer different messages may be at fault themselves. More would take too long if each one hangs.
const MIN_MESSAGES: usize = 3;
/// On a busy queue, a few failures in a row are normal.
const MIN_DURATION: Duration = Duration::from_secs(5);
/// A streak ends this long after its last failure, because other replicas may get all the retries.
/// It spans a subscription's longest retry delay plus its handler timeout. Any longer, and an outage
/// of 30 seconds could fire `AcemqComponentDegraded`.
const EXPIRY: Duration = Duration::from_secs(185);

/// The transient failures since the last success. Shared by the members of a group.
#[derive(Default)]
pub(super) struct FailureStreak {
    current: Mutex<Option<Streak>>,
    /// Whether `current` is set. Lets the fast path skip the lock.
    is_tracking: AtomicBool,
}

struct Streak {
    first: Instant,
    last: Instant,
    /// At most [`MIN_MESSAGES`].
    message_ids: HashSet<String>,
    last_reason: String,
}

impl Streak {
    fn new() -> Self {
        let now = Instant::now();
        Self { first: now, last: now, message_ids: HashSet::new(), last_reason: String::new() }
    }

    fn extend(&mut self, message_id: &str, reason: &str) {
        self.last = Instant::now();
        reason.clone_into(&mut self.last_reason);
        if self.message_ids.len() < MIN_MESSAGES {
            self.message_ids.insert(message_id.to_owned());
        }
    }

    fn is_expired(&self) -> bool {
        self.last.elapsed() >= EXPIRY
    }

    fn is_reported(&self) -> bool {
        self.message_ids.len() == MIN_MESSAGES
            && self.last - self.first >= MIN_DURATION
            && !self.is_expired()
    }
}

impl FailureStreak {
    pub(super) fn record_failure(&self, queue: &str, message_id: &str, reason: &str) {
        let mut current = self.current.lock();
        self.is_tracking.store(true, Ordering::Relaxed);
        current.take_if(|streak| streak.is_expired());
        let streak = current.get_or_insert_with(Streak::new);
        let was_reported = streak.is_reported();
        streak.extend(message_id, reason);
        let is_reported = streak.is_reported();
        drop(current);
        if is_reported && !was_reported {
            tracing::warn!(
                %queue, reason,
                "every message is failing; check the latest deploy and what the handler calls"
            );
        }
    }

    pub(super) fn record_success(&self, queue: &str) {
        if !self.is_tracking.load(Ordering::Relaxed) {
            return;
        }
        let mut current = self.current.lock();
        self.is_tracking.store(false, Ordering::Relaxed);
        let was_reported = current.take().is_some_and(|streak| streak.is_reported());
        drop(current);
        if was_reported {
            tracing::info!(%queue, "messages are succeeding again");
        }
    }

    pub(super) fn condition(&self) -> Option<Condition> {
        let current = self.current.lock();
        let streak = current.as_ref().filter(|streak| streak.is_reported())?;
        Some(Condition::Degraded(format!("every message is failing: {}", streak.last_reason)))
    }
}
