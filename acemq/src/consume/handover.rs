//! Leaving an ordered queue to another replica while this one cannot reach a store.
//!
//! A hand-over requeues the prefetch, which counts against the queue's delivery limit. A policy can
//! set that limit, and AMQP does not reveal policies. A consumer therefore keeps the queue while it
//! holds a redelivered message. A balanced partition does hand such a message over, as long as moves
//! between replicas explain its delivery count: see `Replicas::handover_limit`. Even if every replica
//! is cut off, each message is requeued only once, or twice in a balanced partition.
//! A replica that starts during the outage adds one more requeue.

use std::{future::pending, sync::Arc};

use super::{
    control::{DesiredState, Handover},
    shared::Shared,
};
use crate::{
    handler::{ConsumerState, DeliverySource, HAND_OVER_AFTER, Job, Received, Settle, Verdict},
    interceptor::Settlement,
    topology::is_ordered_queue,
    transport::Settler,
};

impl Shared {
    /// Suspends an ordered consumer once none of its redelivered messages prevents that, unless the
    /// queue was declared with a delivery limit.
    pub(super) async fn hand_over(&self, received: &Arc<Received>, settler: &dyn Settler) {
        let Self { cx, settings, control, may_hand_over, redeliveries, .. } = self;
        let check = async || match settings.declares && settings.is_ordered() {
            true => is_ordered_queue(&cx.client, &cx.queue).await,
            false => Ok(false),
        };
        if !matches!(may_hand_over.get_or_try_init(check).await, Ok(true)) {
            return;
        }
        if !redeliveries.allow_handover() {
            tracing::warn!(
                queue = %cx.queue, message_id = received.envelope.id(),
                "keeping the queue while waiting for the store, because requeuing a redelivered \
                 message could exhaust a delivery limit"
            );
            redeliveries.released().await;
        }
        // The channel was lost meanwhile. The next one gets these messages as redeliveries, and a
        // hand-over would requeue them a second time.
        if !settler.is_open() {
            return;
        }
        let cause = match &*cx.state.borrow() {
            ConsumerState::Waiting { reason } => reason.clone(),
            _ => format!("no response within {HAND_OVER_AFTER:?}"),
        };
        let reason = format!("{cause}; this replica has left the queue to the others");
        if control.set_handover(Some(Handover { received: Arc::clone(received), reason })) {
            tracing::warn!(queue = %cx.queue, cause, "leaving the queue until the store responds");
        }
    }

    /// Resumes the consumer once its stores respond. Without a handover, it never resolves.
    pub(super) async fn take_back(&self, desired: &DesiredState) {
        // A pause would interrupt the probe, which would look as if the stores had responded.
        let Some(handover) = desired.handover.as_ref().filter(|_| !desired.paused) else {
            return pending().await;
        };
        let job = Job { cx: &self.cx, source: &Probe, offset: None, in_place: None, attempts: 1 };
        self.processor.probe(&job, &handover.received).await;
        self.control.set_handover(None);
    }
}

/// Stands in for the channel of the requeued message with which the stores are probed. It settles nothing.
struct Probe;

impl DeliverySource for Probe {
    fn is_open(&self) -> bool {
        true
    }

    fn settle<'a>(&'a self, _: &'a Received, _: &'a Verdict, _: u32) -> Settle<'a> {
        Settle::Done(Settlement::Returned)
    }
}
