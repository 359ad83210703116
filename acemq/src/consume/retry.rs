//! Settling a failed or snoozed message with a copy that waits, or with a dead letter after its last
//! attempt.

use std::time::Duration;

use super::{settle::AckToken, waiting::Waiting};
use crate::{
    handler::{Destination, Received, copies, priority},
    interceptor::Settlement,
    retry::Wait,
    telemetry::SpanEvent,
    topology::{dead_letter_queue, parking_queue},
    transport::Outgoing,
    util::BoxFuture,
};

type MakeCopy = fn(&Received, &str) -> Outgoing;

impl AckToken<'_> {
    /// Settles a transient failure. During an outage it uses no attempt. `exhausted` follows the
    /// last attempt.
    pub(super) fn fail<'a>(
        &'a self,
        received: &'a Received,
        reason: &'a str,
        requested: Option<Duration>,
        exhausted: Settlement,
    ) -> BoxFuture<'a, Settlement> {
        let cx = self.cx;
        let is_last = !self.settings.policy.retries(received.envelope.attempt(), received.age());
        // Recorded now, so that the next message already finds the circuit open.
        let breaker = self.settings.breaker.as_ref();
        let is_outage = breaker.map(|breaker| breaker.record_failure(&cx.queue, reason, is_last));
        Box::pin(async move {
            if let Some(is_outage) = is_outage
                && tokio::select! {
                    biased;
                    is_outage = is_outage => is_outage,
                    // No other message can succeed while a suspect is held.
                    () = async {}, if self.is_suspect => true,
                    () = cx.interrupted() => true,
                }
            {
                return self.requeue_copy(received, true).await;
            }
            match is_last {
                true => self.give_up(received, reason, exhausted).await,
                false => self.retry(received, reason, requested).await,
            }
        })
    }

    async fn give_up(
        &self,
        received: &Received,
        reason: &str,
        settlement: Settlement,
    ) -> Settlement {
        let cx = self.cx;
        let reason = match (cx.exceeded_age(received), received.envelope.attempt()) {
            (Some(limit), _) => format!("exceeded the maximum message age of {limit:?}: {reason}"),
            (None, 1) => format!("exhausted 1 attempt: {reason}"),
            (None, attempts) => format!("exhausted {attempts} attempts: {reason}"),
        };
        let target = match settlement {
            Settlement::Parked => parking_queue(&cx.queue),
            _ => dead_letter_queue(&cx.queue),
        };
        let copy = copies::with_reason(received, &target, &reason, cx.client.frame_max());
        self.dead_letter(received, copy, &reason, settlement).await
    }

    async fn retry(
        &self,
        received: &Received,
        reason: &str,
        requested: Option<Duration>,
    ) -> Settlement {
        let Self { cx, settings, .. } = *self;
        let waits = &self.consumer.retry_waits;
        let attempt = received.envelope.attempt();
        if let Some(refusal) = requested.and_then(|delay| self.refusal_of_wait(delay, reason)) {
            return self.park(received, &refusal).await;
        }
        let (copy, delay) = match requested {
            Some(delay) => {
                let rest = match self.is_suspect {
                    true => delay,
                    false => waits.slow_down(cx, settings, delay).await,
                };
                let waiting = Waiting::new(received, reason, rest);
                (self.wait_for_part(received, copies::next_attempt, &waiting).await, delay)
            }
            None => match waits.wait(cx, settings, attempt, self.is_suspect).await {
                Wait::InConsumer(waited) => (copies::next_attempt(received, &cx.queue), waited),
                Wait::InBroker(delay_queue) => {
                    let delay = delay_queue.wait;
                    let waiting = Waiting::new(received, reason, delay);
                    let wait = Wait::InBroker(delay_queue);
                    (self.copy_for(wait, received, copies::next_attempt, &waiting), delay)
                }
            },
        };
        let settlement = self.replace(received, copy, reason, Settlement::Retried).await;
        if settlement == Settlement::Retried {
            SpanEvent::Retried { attempt, delay, reason }.add();
            tracing::info!(
                queue = %cx.queue, message_id = received.envelope.id(), attempt, reason, ?delay,
                "a message failed and will be retried"
            );
        }
        settlement
    }

    pub(super) async fn snooze(
        &self,
        received: &Received,
        reason: &str,
        delay: Duration,
    ) -> Settlement {
        if let Some(refusal) = self.refusal_of_wait(delay, reason) {
            return self.park(received, &refusal).await;
        }
        tracing::debug!(
            queue = %self.cx.queue, message_id = received.envelope.id(), reason, ?delay,
            "a message is snoozed"
        );
        let waiting = Waiting::new(received, reason, delay);
        let copy = self.wait_for_part(received, copies::same_attempt, &waiting).await;
        self.replace(received, copy, reason, Settlement::Snoozed).await
    }

    /// Why a message must not wait for `delay`: its duplicate could succeed and be forgotten meanwhile.
    fn refusal_of_wait(&self, delay: Duration, reason: &str) -> Option<String> {
        let retention = self.consumer.processor.retention().filter(|kept| *kept < delay)?;
        Some(format!(
            "it asked to wait {delay:?}, but its inbox remembers a message for {retention:?}, so it \
             could take effect after its duplicate; raise the inbox's `retention`, or shorten the \
             wait: {reason}"
        ))
    }

    async fn park(&self, received: &Received, reason: &str) -> Settlement {
        let (target, frame_max) = (parking_queue(&self.cx.queue), self.cx.client.frame_max());
        let copy = copies::with_reason(received, &target, reason, frame_max);
        self.dead_letter(received, copy, reason, Settlement::Parked).await
    }

    /// Lets a message that has returned early wait for the rest. No handler, interceptor or counter
    /// sees it.
    pub(super) async fn wait_again(&self, received: &Received, waiting: &Waiting<'_>) {
        let copy = self.wait_for_part(received, copies::raw, waiting).await;
        self.replace(received, copy, waiting.reason, Settlement::Retried).await;
    }

    async fn wait_for_part(
        &self,
        received: &Received,
        make: MakeCopy,
        waiting: &Waiting<'_>,
    ) -> Outgoing {
        let waits = &self.consumer.retry_waits;
        let wait =
            waits.wait_for_part(self.cx, self.settings, waiting.delay, self.is_suspect).await;
        self.copy_for(wait, received, make, waiting)
    }

    /// The copy that waits in a delay queue, or that follows a wait in the consumer.
    fn copy_for(
        &self,
        wait: Wait,
        received: &Received,
        make: MakeCopy,
        waiting: &Waiting<'_>,
    ) -> Outgoing {
        let (mut copy, covered) = match wait {
            Wait::InConsumer(waited) => (make(received, &self.cx.queue), waited),
            Wait::InBroker(delay_queue) => {
                let mut copy = make(received, &delay_queue.name);
                if delay_queue.is_quorum {
                    priority::suspend(&mut copy.properties);
                }
                (copy, delay_queue.wait)
            }
        };
        let frame_max = self.cx.client.frame_max();
        // First, because the reason takes whatever room is left.
        Destination { exchange: &received.exchange, routing_key: &received.routing_key }
            .record(&mut copy.properties, frame_max);
        waiting.write(&mut copy.properties, covered, frame_max);
        copy
    }
}
