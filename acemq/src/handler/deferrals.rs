//! Tracks deferred messages, which use no attempt and so could circulate unnoticed.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    runtime::Condition,
    util::{counted, sync::Mutex},
};

/// A message that is still being deferred after this long is reported.
const OVERDUE: Duration = Duration::from_secs(30);
/// A message that has not been deferred again for this long may have been handled elsewhere.
const RECENT: Duration = Duration::from_secs(30);
const CAPACITY: usize = 1_000;

const CAUSES: &str = "check for a frozen or crashed consumer that holds the key, for locked rows, \
                      for an exhausted connection pool and for a missing table or grant";

#[derive(Default)]
pub(super) struct Deferrals {
    /// By message id.
    messages: Mutex<HashMap<String, Deferred>>,
    /// Whether `messages` has entries. Lets the fast path skip the lock.
    is_tracking: AtomicBool,
    latest: Mutex<Option<Instant>>,
}

struct Deferred {
    first: Instant,
    last: Instant,
}

impl Deferred {
    fn is_overdue(&self) -> bool {
        self.last - self.first >= OVERDUE
    }

    fn is_recent(&self, wait: Duration) -> bool {
        self.last.elapsed() < RECENT.saturating_add(wait)
    }
}

impl Deferrals {
    /// Records that the attempt that began at `started` could not proceed. `wait` is the consumer's
    /// delay before each deferral.
    pub(super) fn record(
        &self,
        queue: &str,
        message_id: &str,
        reason: Option<&str>,
        started: Instant,
        wait: Duration,
    ) {
        *self.latest.lock() = Some(Instant::now());
        let mut messages = self.messages.lock();
        if messages.len() == CAPACITY && !messages.contains_key(message_id) {
            messages.retain(|_, deferral| deferral.is_recent(wait));
            if messages.len() == CAPACITY {
                return;
            }
        }
        self.is_tracking.store(true, Ordering::Relaxed);
        let new = Deferred { first: started, last: started };
        let deferred = messages.entry(message_id.to_owned()).or_insert(new);
        let was_overdue = deferred.is_overdue();
        deferred.last = Instant::now();
        let became_overdue = !was_overdue && deferred.is_overdue();
        drop(messages);
        if became_overdue {
            tracing::warn!(
                %queue, message_id, reason,
                "a message has been deferred for over {OVERDUE:?}; {CAUSES}"
            );
        }
    }

    pub(super) fn remove(&self, message_id: &str) {
        if self.is_tracking.load(Ordering::Relaxed) {
            let mut messages = self.messages.lock();
            messages.remove(message_id);
            self.is_tracking.store(!messages.is_empty(), Ordering::Relaxed);
        }
    }

    /// Whether the latest deferral is recent, so that more are likely.
    pub(super) fn is_deferring(&self) -> bool {
        self.is_tracking.load(Ordering::Relaxed)
            && self.latest.lock().is_some_and(|latest| latest.elapsed() < RECENT)
    }

    pub(super) fn condition(&self, wait: Duration) -> Option<Condition> {
        let messages = self.messages.lock();
        let overdue = messages
            .iter()
            .filter(|(_, deferral)| deferral.is_overdue() && deferral.is_recent(wait));
        let (oldest, _) = overdue.clone().min_by_key(|(_, deferral)| deferral.first)?;
        Some(Condition::Degraded(format!(
            "{} deferred for over {OVERDUE:?}, the oldest being {oldest}; {CAUSES}",
            counted(overdue.count(), "message")
        )))
    }
}
