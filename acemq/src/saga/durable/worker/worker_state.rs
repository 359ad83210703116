//! A worker's state, counters and health, shared by its handle, its task and its client.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{sync::watch, time::Instant};

use crate::saga::durable::engine::{
    Engine,
    stranded::{MAX_STRANDED, Unreadable},
};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::{Component, ComponentKind, Condition, Lifecycle, RecentFault, Report},
    util::{BoxFuture, counted, sync::Mutex},
};

/// Far above any connection pool's size, and small enough to acquire every slot at once.
pub(crate) const MAX_CONCURRENCY: u32 = 1 << 20;

/// The state returned by [`SagaWorker::state`](crate::saga::SagaWorker::state).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SagaWorkerState {
    /// Polling for instances and running them.
    Active,
    /// The last poll failed, or an instance's progress cannot be saved. The worker keeps retrying
    /// and no progress is lost.
    Failing {
        /// The error message.
        reason: String,
    },
    /// The first poll is in progress.
    Starting,
    /// Closed.
    Stopped,
}

/// A snapshot returned by [`SagaWorker::counters`](crate::saga::SagaWorker::counters).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SagaWorkerCounters {
    /// Claims acquired.
    pub taken: u64,
    /// Instances completed.
    pub completed: u64,
    /// Instances compensated.
    pub compensated: u64,
    /// Instances that ended unresolved.
    pub unresolved: u64,
    /// Claims lost because the lease expired.
    pub lost: u64,
    /// Runs abandoned because the instance could not be read or written.
    pub failed: u64,
    /// Instances skipped at the last check because their list of steps is not registered,
    /// capped at 20.
    pub other_steps: u64,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) taken: AtomicU64,
    pub(crate) completed: AtomicU64,
    pub(crate) compensated: AtomicU64,
    pub(crate) unresolved: AtomicU64,
    pub(crate) lost: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) other_steps: AtomicU64,
}

impl Counters {
    pub(crate) fn snapshot(&self) -> SagaWorkerCounters {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        SagaWorkerCounters {
            taken: read(&self.taken),
            completed: read(&self.completed),
            compensated: read(&self.compensated),
            unresolved: read(&self.unresolved),
            lost: read(&self.lost),
            failed: read(&self.failed),
            other_steps: read(&self.other_steps),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) concurrency: usize,
    pub(crate) poll: Duration,
    pub(crate) drain: Duration,
}

pub(crate) struct Shared {
    pub(crate) saga: Arc<str>,
    pub(crate) settings: Settings,
    pub(crate) state: watch::Sender<SagaWorkerState>,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) counters: Counters,
    /// How long the earliest due instance had been due at the last check, if that is too long.
    pub(crate) behind: Mutex<Option<Duration>>,
    unreadable: Arc<Unreadable>,
    postponed: Arc<RecentFault>,
}

impl Shared {
    pub(crate) fn new<S>(engine: &Engine<S>, settings: Settings) -> Self {
        Self {
            saga: Arc::clone(&engine.saga),
            settings,
            state: watch::Sender::new(SagaWorkerState::Starting),
            lifecycle: Lifecycle::default(),
            counters: Counters::default(),
            behind: Mutex::default(),
            unreadable: Arc::clone(&engine.unreadable),
            postponed: Arc::clone(&engine.postponed),
        }
    }

    /// Notifies the watchers only if the state changes.
    pub(crate) fn set_state(&self, state: SagaWorkerState) {
        self.state.send_if_modified(|current| {
            let has_changed = *current != state;
            *current = state;
            has_changed
        });
    }

    /// Reports the unfinished instances that are late, or that this worker cannot resume.
    fn delays(&self) -> Option<Condition> {
        let instances = |count: u64| {
            let at_least = if count == MAX_STRANDED as u64 { "at least " } else { "" };
            format!("{at_least}{}", counted(count, "instance"))
        };
        let mut reasons = Vec::new();
        if let Some(lag) = *self.behind.lock() {
            reasons.push(format!(
                "behind: an instance has been due for {} s; run `acemq doctor`",
                lag.as_secs()
            ));
        }
        if let count @ 1.. = self.counters.snapshot().other_steps {
            reasons.push(format!(
                "cannot resume {} started with different steps; register the original steps with \
                 `with_earlier`, or use `acemq saga resolve --abandon`",
                instances(count)
            ));
        }
        if let Some((count, error)) = self.unreadable.sample() {
            reasons.push(format!(
                "{} stranded: {error}; deploy a release that can read the stored values, for \
                 example with `#[serde(default)]` on a new field",
                instances(count as u64)
            ));
        }
        if let Some(Condition::Degraded(reason)) = self.postponed.condition() {
            reasons.push(reason);
        }
        (!reasons.is_empty()).then(|| Condition::Degraded(reasons.join("; ")))
    }
}

impl Component for Shared {
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.lifecycle.shutdown(deadline).await;
            if !self.lifecycle.has_timed_out() {
                return Ok(());
            }
            let text = format!(
                "cannot close the worker of saga \"{}\" gracefully: the drain timeout expired; \
                 unfinished steps were cancelled and will be rerun when their leases expire",
                self.saga
            );
            Err(Error::new(ErrorKind::Timeout, text))
        })
    }

    fn report(&self) -> Option<Report> {
        if self.lifecycle.is_closing() {
            return None;
        }
        let condition = match &*self.state.borrow() {
            SagaWorkerState::Active | SagaWorkerState::Starting => {
                self.delays().unwrap_or(Condition::Up(None))
            }
            SagaWorkerState::Failing { reason } => Condition::Degraded(format!(
                "the saga store is failing and instances are waiting: {reason}"
            )),
            SagaWorkerState::Stopped => Condition::Exited,
        };
        Some(Report::new(ComponentKind::SagaWorker, &self.saga, condition))
    }

    fn in_flight(&self) -> Option<String> {
        let is_running = *self.state.borrow() != SagaWorkerState::Stopped;
        is_running.then(|| format!("the worker of the saga \"{}\"", self.saga))
    }
}
