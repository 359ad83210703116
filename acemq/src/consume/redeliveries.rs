//! Tracks the redelivered messages that a consumer holds, which a move or hand-over must not requeue.

use std::sync::Arc;

use tokio::sync::watch;

use crate::{
    envelope::HeaderValue,
    transport::{Delivery, Settler},
};

/// The redelivered messages that an ordered consumer holds. Each has a receiver.
#[derive(Default)]
pub(super) struct Redeliveries {
    /// Those whose only requeue may have been their partition's move. They can still be handed over,
    /// or a replica without its store would trap each partition that it is given.
    moved: watch::Sender<()>,
    others: watch::Sender<()>,
}

impl Redeliveries {
    /// The settler for a delivery. A redelivery is held until all clones of it are dropped.
    pub(super) fn track(
        &self,
        delivery: &Delivery,
        settler: Arc<dyn Settler>,
        is_balanced: bool,
    ) -> Arc<dyn Settler> {
        if !delivery.redelivered {
            return settler;
        }
        let requeues = delivery.properties.headers.get("x-delivery-count");
        let is_moved = is_balanced && requeues.and_then(HeaderValue::as_i64) <= Some(1);
        let kind = if is_moved { &self.moved } else { &self.others };
        Arc::new(Redelivery { settler, _held: kind.subscribe() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.moved.is_closed() && self.others.is_closed()
    }

    pub(super) fn allow_handover(&self) -> bool {
        self.others.is_closed()
    }

    /// Resolves once those that prevent a hand-over are settled or dropped.
    pub(super) async fn released(&self) {
        self.others.closed().await;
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
