//! What an ordered consumer learns from its deliveries: how often they were requeued, and whether it is
//! the active consumer.
//!
//! Each move or hand-over requeues the prefetch once more. Without a bound, those could use up a delivery
//! limit, at which the broker skips a message.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::sync::{Notify, watch};

use crate::{
    envelope::HeaderValue,
    transport::{Delivery, Settler},
};

/// The redelivered messages that an ordered consumer holds.
#[derive(Default)]
pub(super) struct Redeliveries(watch::Sender<Held>);

#[derive(Debug, Default)]
struct Held {
    /// The number of messages for each number of requeues.
    messages: BTreeMap<usize, usize>,
    /// How many requeues a partition's moves may have caused.
    moves: usize,
}

impl Held {
    fn requeues(&self) -> usize {
        self.messages.last_key_value().map_or(0, |(requeues, _)| *requeues)
    }

    /// Moves do not count, or a replica without its store would trap each partition that it is given.
    fn allow_handover(&self) -> bool {
        self.requeues() <= self.moves
    }
}

impl Redeliveries {
    /// The settler for a delivery. A redelivery is held until all clones of it are dropped.
    pub(super) fn track(&self, delivery: &Delivery, settler: Arc<dyn Settler>) -> Arc<dyn Settler> {
        if !delivery.redelivered {
            return settler;
        }
        let count = delivery.properties.headers.get("x-delivery-count");
        let requeues = match count.and_then(HeaderValue::as_i64) {
            Some(count @ 1..) => usize::try_from(count).unwrap_or(usize::MAX),
            // A classic queue has no count, and RabbitMQ 4.3 does not count a nack.
            Some(_) | None => 1,
        };
        self.0.send_modify(|held| *held.messages.entry(requeues).or_default() += 1);
        Arc::new(Redelivery { settler, requeues, held: self.0.clone() })
    }

    /// The most requeues of any held message.
    pub(super) fn requeues(&self) -> usize {
        self.0.borrow().requeues()
    }

    pub(super) fn attribute_to_moves(&self, requeues: usize) {
        self.0.send_modify(|held| held.moves = requeues);
    }

    pub(super) fn allow_handover(&self) -> bool {
        self.0.borrow().allow_handover()
    }

    /// Resolves once no held message prevents a hand-over.
    pub(super) async fn released(&self) {
        // Cannot fail: `self` owns a sender.
        let _ = self.0.subscribe().wait_for(Held::allow_handover).await;
    }
}

#[derive(Debug)]
struct Redelivery {
    settler: Arc<dyn Settler>,
    requeues: usize,
    held: watch::Sender<Held>,
}

impl Drop for Redelivery {
    fn drop(&mut self) {
        self.held.send_modify(|held| {
            held.messages.entry(self.requeues).and_modify(|messages| *messages -= 1);
            held.messages.retain(|_, messages| *messages > 0);
        });
    }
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

    fn requeue_counted(&self, tag: u64) -> bool {
        self.settler.requeue_counted(tag)
    }
}

/// What one channel has received. AMQP does not tell a consumer that it has become the active one, so
/// its first delivery does.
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
