//! In-process notifications that wake workers and `run` calls before their next poll.

use std::{collections::HashMap, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::util::sync::Mutex;

const MIN_POLL_DELAY: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Signal {
    wakeups: watch::Sender<()>,
    hints: Mutex<PollHints>,
    /// By instance key, for the `run` calls that wait. One channel for all would make each of them
    /// read the store at every other instance's change.
    watched: Mutex<HashMap<String, watch::Sender<()>>>,
}

/// A subscription to the changes of one instance in this process.
pub(crate) struct InstanceWatch<'s> {
    signal: &'s Signal,
    key: &'s str,
    changes: watch::Receiver<()>,
}

impl InstanceWatch<'_> {
    /// Waits for a change, for at most `pause`.
    pub(crate) async fn wait(&mut self, pause: Duration) {
        let _ = timeout(pause, self.changes.changed()).await;
    }
}

impl Drop for InstanceWatch<'_> {
    fn drop(&mut self) {
        let mut watched = self.signal.watched.lock();
        // Under the lock, so that of two watches dropped together the second finds itself last.
        drop(std::mem::replace(&mut self.changes, self.signal.subscribe()));
        if watched.get(self.key).is_some_and(watch::Sender::is_closed) {
            watched.remove(self.key);
        }
    }
}

/// Reasons to poll before the interval ends.
#[derive(Debug, Default)]
struct PollHints {
    /// The earliest due time of the instances that this process released.
    due_at: Option<Instant>,
    /// The next delay of the backoff that polls for a possibly uncommitted write.
    backoff: Option<Duration>,
}

impl Signal {
    pub(crate) fn new() -> Self {
        Self { wakeups: watch::Sender::new(()), hints: Mutex::default(), watched: Mutex::default() }
    }

    /// Makes the workers poll now.
    pub(crate) fn wake(&self) {
        self.wakeups.send_replace(());
    }

    /// Wakes the worker and the tasks that watch this instance.
    pub(crate) fn instance_changed(&self, key: &str) {
        self.wake();
        if let Some(changed) = self.watched.lock().get(key) {
            changed.send_replace(());
        }
    }

    pub(crate) fn watch<'s>(&'s self, key: &'s str) -> InstanceWatch<'s> {
        let changes = self.watched.lock().entry(key.to_owned()).or_default().subscribe();
        InstanceWatch { signal: self, key, changes }
    }

    /// Makes the workers poll with exponential backoff, because the write may be uncommitted.
    pub(crate) fn may_be_due_soon(&self) {
        self.hints.lock().backoff = Some(MIN_POLL_DELAY);
        self.wake();
    }

    /// Makes the workers poll after `delay`.
    pub(crate) fn due_after(&self, delay: Duration) {
        let Some(at) = Instant::now().checked_add(delay) else { return };
        {
            let mut hints = self.hints.lock();
            if hints.due_at.is_some_and(|earlier| earlier <= at) {
                return;
            }
            hints.due_at = Some(at);
        }
        self.wake();
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.wakeups.subscribe()
    }

    /// The delay before an idle worker's next poll, at most `interval`. Advances the backoff.
    pub(crate) fn poll_delay(&self, interval: Duration) -> Duration {
        let mut hints = self.hints.lock();
        let mut delay = interval;
        if let Some(backoff) = hints.backoff {
            delay = delay.min(backoff);
            hints.backoff = Some(backoff * 2).filter(|next| *next < interval);
        }
        if let Some(at) = hints.due_at {
            let left = at.saturating_duration_since(Instant::now());
            delay = delay.min(left.max(MIN_POLL_DELAY));
            if left.is_zero() {
                hints.due_at = None;
            }
        }
        delay
    }
}
