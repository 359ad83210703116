//! Infers from its deliveries whether a consumer is its queue's active one, which AMQP does not say.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::transport::Delivery;

/// What an ordered consumer's current channel has received.
#[derive(Default)]
pub(super) struct Activity {
    is_active: AtomicBool,
    is_past_redeliveries: AtomicBool,
}

impl Activity {
    pub(super) fn record(&self, delivery: &Delivery) {
        self.is_active.store(true, Ordering::Relaxed);
        self.is_past_redeliveries.store(!delivery.redelivered, Ordering::Relaxed);
    }

    /// Call it when the channel ends.
    pub(super) fn reset(&self) {
        self.is_active.store(false, Ordering::Relaxed);
        self.is_past_redeliveries.store(false, Ordering::Relaxed);
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Whether the queue has no requeued message left. It delivers those before any new one.
    pub(super) fn is_past_redeliveries(&self) -> bool {
        self.is_past_redeliveries.load(Ordering::Relaxed)
    }
}
