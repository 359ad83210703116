//! The right to settle one delivery.
//!
//! The broker closes a channel that settles a delivery twice, so a worker settles only through its
//! token, which remembers that.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::{dispatch::Admission, halt::Halt};
use crate::{
    handler::Received,
    interceptor::Settlement,
    transport::Settler,
    util::sync::{Mutex, TryLockGuard},
};

pub(crate) struct AckToken<'a> {
    pub(crate) settler: &'a Arc<dyn Settler>,
    /// The message before any interceptor has changed it.
    pub(crate) delivered: &'a Arc<Received>,
    pub(crate) admission: &'a Admission,
    /// Whether its task had an [isolation lock](super::dispatch::Task::isolation).
    pub(crate) is_isolated: bool,
    /// Set if the discipline holds the delivery instead of settling it.
    pub(crate) halt: OnceLock<Arc<Halt>>,
    /// Whether the failure is known to be older than any shutdown, which then cannot have caused it.
    pub(crate) precedes_shutdown: AtomicBool,
    pub(super) isolation: Mutex<Option<TryLockGuard>>,
    pub(super) used: AtomicBool,
    /// A memory broker is not idle until the counters, metrics and interceptors have seen each ack. So
    /// a token of its tracker is held from the ack until this is dropped.
    pub(super) unreported: Option<(&'a TaskTracker, OnceLock<TaskTrackerToken>)>,
}

impl AckToken<'_> {
    pub(crate) fn release_isolation(&self) {
        self.isolation.lock().take();
    }

    /// `false` once the broker has taken the delivery back, so that it will be redelivered.
    pub(crate) fn is_open(&self) -> bool {
        self.settler.is_open()
    }

    pub(super) fn is_unsettled(&self) -> bool {
        !self.used.load(Relaxed) && self.is_open()
    }

    /// Returns `settlement`, or `Returned` if the channel has closed.
    pub(crate) fn ack(&self, settlement: Settlement) -> Settlement {
        self.begin_final_settlement();
        if self.settler.ack(self.delivered.tag) { settlement } else { Settlement::Returned }
    }

    /// Has the broker dead-letter or discard the message. Returns `false` if the channel has closed.
    pub(crate) fn reject(&self) -> bool {
        self.begin_final_settlement();
        self.settler.nack(self.delivered.tag, false)
    }

    pub(crate) fn requeue(&self) {
        self.mark_used();
        self.settler.nack(self.delivered.tag, true);
    }

    /// Requeues the message so that a delivery limit counts it on every RabbitMQ version.
    pub(crate) fn requeue_counted(&self) {
        self.mark_used();
        self.settler.requeue_counted(self.delivered.tag);
    }

    pub(super) fn mark_used(&self) {
        self.used.store(true, Relaxed);
    }

    fn begin_final_settlement(&self) {
        self.mark_used();
        if let Some((acks, token)) = &self.unreported {
            token.get_or_init(|| acks.token());
        }
    }
}
