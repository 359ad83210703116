//! Leaving an ordered queue to another replica while this one cannot reach a store.
//!
//! Only one replica consumes an ordered queue. If that one is cut off from its inbox, the queue would
//! stand still although the others could work. So it unsubscribes, and probes its stores until they respond.
//!
//! A hand-over requeues the prefetch, which counts against the queue's delivery limit. A policy can
//! set that limit, and AMQP does not reveal policies. A consumer therefore keeps the queue while it
//! holds a redelivered message. A balanced partition does hand such a message over, as long as moves
//! between replicas explain its delivery count: see `Replicas::handover_limit`. Even if every replica
//! is cut off, each message is requeued only once, or twice in a balanced partition.
//! A replica that starts during the outage adds one more requeue.

use std::sync::Arc;

use tokio::sync::OnceCell;

use super::redeliveries::Redeliveries;
use crate::{
    consume::run::{Shared, Unsettled},
    handler::{ConsumerState, DeliverySource, HAND_OVER_AFTER, Job, Received},
    topology::QueueFacts,
};

/// Why the queue is left to other replicas.
pub(super) struct Handover {
    /// The message that waited. Its stores are probed.
    received: Arc<Received>,
    pub(super) cause: String,
}

impl Handover {
    /// Waits until none of the consumer's `redeliveries` prevents a hand-over. Returns `None` if the
    /// queue does not allow one, which `is_allowed` remembers.
    pub(super) async fn prepare(
        Unsettled { consumer, token, .. }: Unsettled<'_>,
        is_allowed: &OnceCell<bool>,
        redeliveries: &Redeliveries,
    ) -> Option<Self> {
        let cx = &consumer.cx;
        let ask = async || {
            let facts = QueueFacts::of(&cx.client, &cx.queue).await;
            facts.map(|facts| facts.is_some_and(|facts| facts.is_ordered()))
        };
        if !matches!(is_allowed.get_or_try_init(ask).await, Ok(true)) {
            return None;
        }
        if !redeliveries.allow_handover() {
            tracing::warn!(
                queue = %cx.queue, message_id = token.delivered.envelope.id(),
                "keeping the queue while waiting for the store, because requeuing a redelivered \
                 message could exhaust a delivery limit"
            );
            redeliveries.released().await;
        }
        let cause = match &*cx.state.borrow() {
            ConsumerState::Waiting { reason } => reason.clone(),
            _ => format!("no response within {HAND_OVER_AFTER:?}"),
        };
        // If the channel was lost meanwhile, the next one gets these messages as redeliveries, and a
        // hand-over would requeue them a second time.
        token.is_open().then(|| Self { received: Arc::clone(token.delivered), cause })
    }

    pub(super) fn state(&self) -> ConsumerState {
        let reason = format!("{}; this replica has left the queue to the others", self.cause);
        ConsumerState::Waiting { reason }
    }

    /// Resolves once the stores of its message respond.
    pub(super) async fn probe(&self, Shared { cx, processor, .. }: &Shared) {
        processor.probe(&Job::new(cx, &Probe), &self.received).await;
    }
}

/// Stands in for the channel of the requeued message with which the stores are probed.
struct Probe;

impl DeliverySource for Probe {
    fn is_open(&self) -> bool {
        true
    }
}
