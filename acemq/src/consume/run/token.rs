//! The right to settle one delivery.
//!
//! The broker closes a channel that settles a delivery twice, so a worker settles only through its
//! token, which remembers that.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::dispatch::Admission;
use crate::{handler::Received, interceptor::Settlement, transport::Settler};

pub(crate) struct AckToken<'a> {
    pub(crate) settler: &'a Arc<dyn Settler>,
    /// The message before any interceptor has changed it.
    pub(crate) delivered: &'a Arc<Received>,
    pub(crate) admission: &'a Admission,
    /// Whether the failure is known to be older than any shutdown, which then cannot have caused it.
    pub(super) precedes_shutdown: AtomicBool,
    pub(super) used: AtomicBool,
    /// A memory broker is not idle until the counters, metrics and interceptors have seen each ack. So
    /// a token of its tracker is held from the ack until this is dropped.
    pub(super) unreported: Option<(&'a TaskTracker, OnceLock<TaskTrackerToken>)>,
}

impl AckToken<'_> {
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
    pub(super) fn reject(&self) -> bool {
        self.begin_final_settlement();
        self.settler.nack(self.delivered.tag, false)
    }

    pub(crate) fn requeue(&self) {
        self.used.store(true, Relaxed);
        self.settler.nack(self.delivered.tag, true);
    }

    /// Requeues the message so that a delivery limit counts it on every RabbitMQ version.
    pub(super) fn requeue_counted(&self) -> Settlement {
        self.used.store(true, Relaxed);
        self.settler.requeue_counted(self.delivered.tag);
        Settlement::Returned
    }

    fn begin_final_settlement(&self) {
        self.used.store(true, Relaxed);
        if let Some((acks, token)) = &self.unreported {
            token.get_or_init(|| acks.token());
        }
    }
}
