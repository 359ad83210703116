//! Infers from its deliveries whether a consumer is its queue's active one, which AMQP does not say.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

use crate::transport::Delivery;

/// What one channel of an ordered consumer has received. The next channel gets a new value, so that a
/// decision about this one cannot affect it.
#[derive(Default)]
pub(super) struct Activity {
    is_active: AtomicBool,
    is_past_redeliveries: AtomicBool,
    /// Asks this channel to pass its partition to the next replica.
    pub(super) give_way: Notify,
}

impl Activity {
    pub(super) fn record(&self, delivery: &Delivery) {
        self.is_active.store(true, Ordering::Relaxed);
        self.is_past_redeliveries.store(!delivery.redelivered, Ordering::Relaxed);
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Whether the queue has no requeued message left. It delivers those before any new one.
    pub(super) fn is_past_redeliveries(&self) -> bool {
        self.is_past_redeliveries.load(Ordering::Relaxed)
    }
}
