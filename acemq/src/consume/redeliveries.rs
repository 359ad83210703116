//! Tracks the redelivered messages that a consumer holds, which a hand-over must not requeue.

use std::sync::Arc;

use tokio::sync::watch;

use crate::transport::{Delivery, Settler};

/// The redelivered messages that an ordered consumer holds. Each has a receiver.
#[derive(Default)]
pub(super) struct Redeliveries(watch::Sender<()>);

impl Redeliveries {
    /// The settler for a delivery. A redelivery is held until all clones of it are dropped.
    pub(super) fn track(&self, delivery: &Delivery, settler: Arc<dyn Settler>) -> Arc<dyn Settler> {
        match delivery.redelivered {
            true => Arc::new(Redelivery { settler, _held: self.0.subscribe() }),
            false => settler,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_closed()
    }

    /// Resolves once all are settled or dropped.
    pub(super) async fn released(&self) {
        self.0.closed().await;
    }
}

#[derive(Debug)]
struct Redelivery {
    settler: Arc<dyn Settler>,
    _held: watch::Receiver<()>,
}

impl Settler for Redelivery {
    fn is_open(&self) -> bool {
        self.settler.is_open()
    }

    fn ack(&self, tag: u64) -> bool {
        self.settler.ack(tag)
    }

    fn nack(&self, tag: u64, requeue: bool) -> bool {
        self.settler.nack(tag, requeue)
    }
}
