//! Wakes a relay when records are added.
//!
//! A store adds a record before the caller commits, so it can only [`arm`](OutboxSignal::arm) the
//! relay. The relay then polls with exponential backoff until it sees the id or reaches its poll
//! interval.

use std::{collections::HashSet, sync::Arc};

use tokio::sync::Notify;

use crate::util::sync::Mutex;

/// Further ids are not tracked, because the relay is then busy anyway.
const MAX_ARMED: usize = 10_000;

/// Notifies a relay of new records in its store. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct OutboxSignal(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    changed: Notify,
    armed: Mutex<HashSet<String>>,
}

impl OutboxSignal {
    /// Creates an unarmed signal.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Announces a record whose transaction may commit soon.
    pub fn arm(&self, id: &str) {
        {
            let mut armed = self.0.armed.lock();
            if armed.len() < MAX_ARMED {
                armed.insert(id.to_owned());
            }
        }
        self.0.changed.notify_one();
    }

    /// Announces a commit, so that the relay polls immediately.
    pub fn wake(&self) {
        self.0.changed.notify_one();
    }

    /// Waits for an [`arm`](Self::arm) or [`wake`](Self::wake), including one before this call.
    pub(crate) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// Whether an announced record has not been claimed yet.
    pub(crate) fn is_armed(&self) -> bool {
        !self.0.armed.lock().is_empty()
    }

    pub(crate) fn disarm(&self, id: &str) {
        self.0.armed.lock().remove(id);
    }

    pub(crate) fn disarm_all(&self) {
        self.0.armed.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wake_before_wait_is_not_missed() {
        let signal = OutboxSignal::new();
        signal.clone().wake();
        tokio::time::timeout(Duration::from_secs(1), signal.changed()).await.unwrap();
        tokio::time::timeout(Duration::from_secs(1), signal.changed()).await.unwrap_err();
    }

    #[test]
    fn signal_stays_armed_until_seen_or_forgotten() {
        let signal = OutboxSignal::new();
        assert!(!signal.is_armed());
        signal.arm("a");
        signal.arm("b");
        signal.disarm("a");
        assert!(signal.is_armed());
        signal.disarm("b");
        assert!(!signal.is_armed());
        signal.arm("rolled back");
        signal.disarm_all();
        assert!(!signal.is_armed());
    }

    #[test]
    fn armed_ids_are_bounded() {
        let signal = OutboxSignal::new();
        for n in 0..MAX_ARMED + 10 {
            signal.arm(&n.to_string());
        }
        assert_eq!(signal.0.armed.lock().len(), MAX_ARMED);
    }
}
