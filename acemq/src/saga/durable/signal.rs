//! How a saga of this process hears that there is something to do.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// The first look after a saga was begun in a transaction that may commit soon; each next one waits
/// twice as long.
const FIRST_LOOK: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(super) struct Signal {
    changed: watch::Sender<()>,
    wanted: Mutex<Wanted>,
    /// By instance key, for the `run` calls that wait. One channel for all would make each of them
    /// read the store at every other instance's change.
    watched: Mutex<HashMap<String, watch::Sender<()>>>,
}

/// A subscription to the changes of one instance in this process.
pub(super) struct InstanceWatch<'s> {
    signal: &'s Signal,
    key: &'s str,
    changes: watch::Receiver<()>,
}

impl InstanceWatch<'_> {
    /// Waits for a change, for at most `pause`.
    pub(super) async fn wait(&mut self, pause: Duration) {
        let _ = timeout(pause, self.changes.changed()).await;
    }
}

impl Drop for InstanceWatch<'_> {
    fn drop(&mut self) {
        let mut watched = self.signal.watched();
        // Under the lock, so that of two watches dropped together the second finds itself last.
        drop(std::mem::replace(&mut self.changes, self.signal.listen()));
        if watched.get(self.key).is_some_and(watch::Sender::is_closed) {
            watched.remove(self.key);
        }
    }
}

#[derive(Debug, Default)]
struct Wanted {
    /// When an instance that this process has put down is due.
    at: Option<Instant>,
    /// How soon to look for what was begun and may not have committed.
    look: Option<Duration>,
}

impl Signal {
    pub(super) fn new() -> Self {
        Self {
            changed: watch::Sender::new(()),
            wanted: Mutex::default(),
            watched: Mutex::default(),
        }
    }

    /// Something is due now.
    pub(super) fn wake(&self) {
        self.changed.send_replace(());
    }

    /// Wakes the worker and the tasks that watch this instance.
    pub(super) fn instance_changed(&self, key: &str) {
        self.wake();
        if let Some(changed) = self.watched().get(key) {
            changed.send_replace(());
        }
    }

    pub(super) fn watch<'s>(&'s self, key: &'s str) -> InstanceWatch<'s> {
        let changes = self.watched().entry(key.to_owned()).or_default().subscribe();
        InstanceWatch { signal: self, key, changes }
    }

    /// Something was begun in a transaction that may commit soon.
    pub(super) fn arm(&self) {
        self.wanted().look = Some(FIRST_LOOK);
        self.wake();
    }

    /// Something is due after so long.
    pub(super) fn due_after(&self, wait: Duration) {
        let Some(at) = Instant::now().checked_add(wait) else { return };
        {
            let mut wanted = self.wanted();
            if wanted.at.is_some_and(|earlier| earlier <= at) {
                return;
            }
            wanted.at = Some(at);
        }
        self.wake();
    }

    pub(super) fn listen(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// How long a worker that found nothing rests, at most `poll`.
    pub(super) fn rest(&self, poll: Duration) -> Duration {
        let mut wanted = self.wanted();
        let mut rest = poll;
        if let Some(look) = wanted.look {
            rest = rest.min(look);
            wanted.look = Some(look * 2).filter(|next| *next < poll);
        }
        if let Some(at) = wanted.at {
            let left = at.saturating_duration_since(Instant::now());
            rest = rest.min(left.max(FIRST_LOOK));
            if left.is_zero() {
                wanted.at = None;
            }
        }
        rest
    }

    fn watched(&self) -> MutexGuard<'_, HashMap<String, watch::Sender<()>>> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wanted(&self) -> MutexGuard<'_, Wanted> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
