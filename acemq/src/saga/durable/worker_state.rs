//! What a worker is doing, and what it has done.

use std::sync::atomic::{AtomicU64, Ordering};

/// The state returned by [`SagaWorker::state`](super::SagaWorker::state).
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

/// A snapshot returned by [`SagaWorker::counters`](super::SagaWorker::counters).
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
    /// Instances skipped at the last check because they have a different list of steps, capped
    /// at 20.
    pub other_steps: u64,
}

#[derive(Default)]
pub(super) struct Counts {
    pub(super) taken: AtomicU64,
    pub(super) completed: AtomicU64,
    pub(super) compensated: AtomicU64,
    pub(super) unresolved: AtomicU64,
    pub(super) lost: AtomicU64,
    pub(super) failed: AtomicU64,
    pub(super) other_steps: AtomicU64,
}

impl Counts {
    pub(super) fn read(&self) -> SagaWorkerCounters {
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
