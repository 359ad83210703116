//! Settlement, the only place that acknowledges.
//!
//! The original is acknowledged after its copy is confirmed. If the copy fails, the original is
//! requeued with backoff.

use std::{sync::Arc, time::Duration};

use super::{
    Destination, Settlement, copies,
    handle::{Judged, Verdict},
    message::Received,
    place::Place,
    runtime::Core,
};
use crate::{
    error::{ErrorKind, Result},
    retry::Wait,
    telemetry::SpanEvent,
    topology::{classic_fallback, dead_letter_queue, parking_queue},
    transport::{BoxFuture, Outgoing, properties_frame_len},
};

/// What returns after a commit of unknown outcome are paced by, among the queues that copies go
/// to: no queue is called that.
pub(super) const COMMIT: &str = "";

/// One delivery about to be settled.
pub(super) struct Settling<'a> {
    pub(super) core: &'a Core,
    pub(super) place: &'a Place<'a>,
    pub(super) tag: u64,
}

impl Settling<'_> {
    /// Settles; the place is given away if that has to wait for anything.
    pub(super) async fn settle(&self, judged: &Judged) -> Settlement {
        let received = &judged.received;
        let core = self.core;
        let frame_max = || core.client.frame_max();
        // Boxed: they are large, and nearly every message needs none.
        let copying: BoxFuture<'_, Settlement> = match &judged.verdict {
            Verdict::Accepted => return self.ack(Settlement::Acknowledged),
            Verdict::Duplicate => {
                core.counters.duplicate();
                return self.ack(Settlement::Acknowledged);
            }
            Verdict::Returned => return self.give_back(),
            Verdict::Unknown => Box::pin(async {
                self.hold(core.pacing.failed(COMMIT)).await;
                self.give_back()
            }),
            Verdict::Unsent { stop, reason } => Box::pin(async move {
                core.counters.copy_failed();
                let wait = core.pacing.failed(stop);
                tracing::warn!(
                    queue = %core.queue, message_id = received.envelope.id(), stop, reason,
                    "failed to publish a handler's output; requeueing the message in {wait:?}"
                );
                self.hold(wait).await;
                self.give_back()
            }),
            Verdict::InProgress => Box::pin(async {
                self.hold(core.in_progress_wait).await;
                let copy = copies::unchanged(received, &core.queue);
                self.replace(received, copy, "it was in progress elsewhere", Settlement::InProgress)
                    .await
            }),
            Verdict::Failed { reason } => Box::pin(self.retry_or_give_up(received, reason)),
            Verdict::Rejected { text } => {
                let target = dead_letter_queue(&core.queue);
                let copy = copies::set_aside(received, &target, text, frame_max());
                Box::pin(self.set_aside(received, copy, text, Settlement::Rejected))
            }
            Verdict::Unmovable { text } => {
                let target = dead_letter_queue(&core.queue);
                let copy = copies::unread(received, &target, text, frame_max());
                Box::pin(self.set_aside(received, copy, text, Settlement::Rejected))
            }
            Verdict::Parked { text } => {
                let target = parking_queue(&core.queue);
                let copy = copies::set_aside(received, &target, text, frame_max());
                Box::pin(self.set_aside(received, copy, text, Settlement::Parked))
            }
            Verdict::Undecodable { text } => {
                let target = parking_queue(&core.queue);
                let copy = copies::unread(received, &target, text, frame_max());
                Box::pin(self.set_aside(received, copy, text, Settlement::Parked))
            }
        };
        self.place.give_way();
        copying.await
    }

    async fn retry_or_give_up(&self, received: &Arc<Received>, reason: &str) -> Settlement {
        let core = self.core;
        let attempt = received.envelope.attempt();
        let age = received.envelope.age(core.client.clock().now());
        if !core.policy.retries(attempt, age) {
            let text = if attempt < core.policy.max_attempts() {
                format!(
                    "exceeded the maximum message age of {:?}: {reason}",
                    core.policy.age_limit()
                )
            } else {
                let attempts = if attempt == 1 { "attempt" } else { "attempts" };
                format!("exhausted {attempt} {attempts}: {reason}")
            };
            let target = dead_letter_queue(&core.queue);
            let copy = copies::set_aside(received, &target, &text, core.client.frame_max());
            return self.set_aside(received, copy, &text, Settlement::DeadLettered).await;
        }
        let (copy, delay) = match core.policy.wait(&core.queue, attempt) {
            Wait::InBroker(rung) => (copies::next_attempt(received, &rung.name), rung.wait),
            Wait::InConsumer(wait) => {
                self.hold(wait).await;
                (copies::next_attempt(received, &core.queue), wait)
            }
        };
        let settlement = self.replace(received, copy, reason, Settlement::Retried).await;
        if settlement == Settlement::Retried {
            SpanEvent::Retried { attempt, delay, reason }.add();
            tracing::info!(
                queue = %core.queue, message_id = received.envelope.id(), attempt, reason, ?delay,
                "a message failed and will be retried"
            );
        }
        settlement
    }

    /// Waits, holding the prefetch slot and no handler; not past the closing of the consumer.
    async fn hold(&self, wait: Duration) {
        tokio::select! {
            () = self.core.left() => {}
            () = tokio::time::sleep(wait) => {}
        }
    }

    async fn set_aside(
        &self,
        received: &Received,
        copy: Outgoing,
        reason: &str,
        settlement: Settlement,
    ) -> Settlement {
        let target = copy.routing_key.to_string();
        let settlement = self.replace(received, copy, reason, settlement).await;
        if settlement != Settlement::Returned {
            let attempt = received.envelope.attempt();
            match settlement {
                Settlement::Parked => SpanEvent::Parked { attempt, reason }.add(),
                _ => SpanEvent::DeadLettered { attempt, reason }.add(),
            }
            tracing::warn!(
                queue = %self.core.queue, message_id = received.envelope.id(), target, reason,
                "a message was dead-lettered or parked"
            );
        } else if self.place.settler.is_open() {
            self.core.meter.set_aside_failed(&target);
            SpanEvent::SetAsideFailed { target: &target }.add();
        }
        settlement
    }

    /// Publishes the copy and acknowledges the original once the copy is known to be in a queue.
    async fn replace(
        &self,
        received: &Received,
        mut copy: Outgoing,
        reason: &str,
        mut settlement: Settlement,
    ) -> Settlement {
        let core = self.core;
        Destination { exchange: &received.exchange, routing_key: &received.routing_key }
            .record(&mut copy.properties, core.client.frame_max());
        let mut copy = Arc::new(copy);
        loop {
            // No number of attempts would land it, and the message would go round for ever.
            if let Some(frame_max) = core.client.frame_max()
                && properties_frame_len(&copy.properties) > frame_max
            {
                let mut target = copy.routing_key.to_string();
                if matches!(settlement, Settlement::Retried | Settlement::InProgress) {
                    (target, settlement) =
                        (dead_letter_queue(&core.queue), Settlement::DeadLettered);
                }
                tracing::warn!(
                    queue = %core.queue, target, reason,
                    "a message's headers are too large to copy; dead-lettering or parking it"
                );
                copy = Arc::new(copies::oversized(received, &target, reason, frame_max));
            }
            let target = &*copy.routing_key;
            let published = tokio::select! {
                biased;
                () = core.abort.cancelled() => return self.give_back(),
                published = self.publish(&copy, settlement) => published,
            };
            let error = match published {
                Ok(true) => {
                    core.pacing.landed(target);
                    return self.ack(settlement);
                }
                Ok(false) => return Settlement::Returned,
                Err(error) => error,
            };
            core.counters.copy_failed();
            let wait = core.pacing.failed(target);
            let next = if core.order.is_some() { "will be retried" } else { "will be requeued" };
            tracing::warn!(
                queue = %core.queue, target, %error,
                "failed to publish a message's copy; the message {next} in {wait:?}"
            );
            if !self.stays_after(wait).await {
                return Settlement::Returned;
            }
        }
    }

    /// Waits, and gives the message back, unless it stays to be tried again here: where order
    /// matters, going back would let the next message overtake it.
    pub(super) async fn stays_after(&self, wait: Duration) -> bool {
        let core = self.core;
        self.hold(wait).await;
        let stays = core.order.is_some() && !core.closing.is_cancelled() && !*core.leaving.borrow();
        if !stays {
            self.give_back();
        }
        stays
    }

    /// `false` where nothing was published because the broker has taken the original back: a copy
    /// would double it.
    async fn publish(&self, copy: &Arc<Outgoing>, settlement: Settlement) -> Result<bool> {
        let core = self.core;
        if !self.place.settler.is_open() {
            return Ok(false);
        }
        let is_unroutable = |sent: &Result<()>| {
            sent.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unroutable)
        };
        let mut sent = core.client.publish(Arc::clone(copy)).await;
        let is_delayed = settlement == Settlement::Retried && copy.routing_key != *core.queue;
        if is_unroutable(&sent) {
            if is_delayed {
                core.meter.rung_missing(&copy.routing_key);
                SpanEvent::RungMissing { rung: &copy.routing_key }.add();
            }
            // The queue may have been deleted since this consumer declared it.
            if core.declare_again().await {
                if !self.place.settler.is_open() {
                    return Ok(false);
                }
                sent = core.client.publish(Arc::clone(copy)).await;
            }
        }
        // Decided for each message, so that the quorum queue is used as soon as it is declared.
        if is_unroutable(&sent)
            && is_delayed
            && let Some(classic) = classic_fallback(&copy.routing_key)
        {
            let copy = Outgoing { routing_key: classic.into(), ..Outgoing::clone(copy) };
            sent = core.client.publish(Arc::new(copy)).await.or(sent);
        }
        sent.map(|()| true)
    }

    fn ack(&self, settlement: Settlement) -> Settlement {
        if self.place.settling().ack(self.tag) { settlement } else { Settlement::Returned }
    }

    /// Where order matters this happens at the end of the consumer or of the channel only, and the
    /// broker puts everything in its place when the channel closes.
    fn give_back(&self) -> Settlement {
        if self.core.order.is_none() {
            self.place.settling().nack(self.tag, true);
        }
        Settlement::Returned
    }
}
