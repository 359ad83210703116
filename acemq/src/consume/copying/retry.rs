//! The copies that give a message another run: a retry, a snooze, or a move to the tail of its queue.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;

use super::{
    breaker::Breaker,
    retry_wait::{RetryWaits, wait_for_part},
    waiting::Waiting,
};
use crate::{
    consume::{
        failures_queue::{is_reported, mark_reported},
        run::{Shared, Task, Unsettled},
        settle::{Copier, DeadLetter, requeue_as},
    },
    handler::{Destination, Received, Verdict, copies, priority},
    interceptor::Settlement,
    retry::Wait,
    telemetry::SpanEvent,
    transport::Outgoing,
    util::BoxFuture,
};

type MakeCopy = fn(&Received, &str) -> Outgoing;

pub(super) struct Retries {
    pub(super) copier: Copier,
    pub(super) waits: RetryWaits,
    pub(super) breaker: Option<Arc<Breaker>>,
}

impl Retries {
    /// Settles a transient failure, for which the handler may have `requested` a delay. During an outage
    /// it uses no attempt.
    pub(super) fn fail<'a>(
        &'a self,
        delivery: Unsettled<'a>,
        verdict: &'a Verdict,
        reason: &'a str,
        requested: Option<Duration>,
    ) -> BoxFuture<'a, Settlement> {
        let (cx, Unsettled { token, received, .. }) = (delivery.cx(), delivery);
        let is_last = !self.copier.policy.retries(received.envelope.attempt(), received.age());
        // Recorded before the future runs, so that the next message already finds the circuit open.
        let breaker = self.breaker.as_ref();
        let is_outage = breaker.map(|breaker| breaker.record_failure(&cx.queue, reason, is_last));
        Box::pin(async move {
            if let Some(is_outage) = is_outage
                && tokio::select! {
                    biased;
                    is_outage = is_outage => is_outage,
                    // Another message's success would rule out an outage, but none runs beside a suspect.
                    () = async {}, if token.is_isolated => true,
                    () = cx.interrupted() => true,
                }
            {
                return requeue_by_copy(delivery, true).await;
            }
            match is_last.then(|| DeadLetter::after(delivery, verdict)).flatten() {
                Some(letter) => self.copier.dead_letter(delivery, letter).await,
                None => self.retry(delivery, reason, requested).await,
            }
        })
    }

    async fn retry(
        &self,
        delivery: Unsettled<'_>,
        reason: &str,
        requested: Option<Duration>,
    ) -> Settlement {
        let (cx, received) = (delivery.cx(), delivery.received);
        let attempt = received.envelope.attempt();
        if let Some(letter) = requested.and_then(|delay| refuse_wait(delivery, delay, reason)) {
            return self.copier.dead_letter(delivery, letter).await;
        }
        let (copy, delay) = match requested {
            Some(delay) => {
                let rest = self.waits.slow_down(delivery, &self.copier, delay).await;
                let waiting = Waiting::new(received, reason, rest);
                (self.wait_for_part(delivery, copies::next_attempt, &waiting).await, delay)
            }
            None => match self.waits.wait(delivery, &self.copier).await {
                Wait::InConsumer(waited) => (copies::next_attempt(received, &cx.queue), waited),
                Wait::InBroker(delay_queue) => {
                    let delay = delay_queue.wait;
                    let waiting = Waiting::new(received, reason, delay);
                    let wait = Wait::InBroker(delay_queue);
                    (copy_for(wait, delivery, copies::next_attempt, &waiting), delay)
                }
            },
        };
        let settlement = self.copier.replace(delivery, copy, reason, Settlement::Retried).await;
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
        delivery: Unsettled<'_>,
        reason: &str,
        delay: Duration,
    ) -> Settlement {
        if let Some(letter) = refuse_wait(delivery, delay, reason) {
            return self.copier.dead_letter(delivery, letter).await;
        }
        tracing::debug!(
            queue = %delivery.cx().queue, message_id = delivery.received.envelope.id(), reason, ?delay,
            "a message is snoozed"
        );
        let waiting = Waiting::new(delivery.received, reason, delay);
        let copy = self.wait_for_part(delivery, copies::same_attempt, &waiting).await;
        self.copier.replace(delivery, copy, reason, Settlement::Snoozed).await
    }

    /// Lets a message that has returned early from a delay queue wait for the rest.
    pub(super) async fn wait_again(&self, delivery: Unsettled<'_>, waiting: Waiting<'_>) {
        let copy = self.wait_for_part(delivery, copies::raw, &waiting).await;
        self.copier.replace(delivery, copy, waiting.reason, Settlement::Retried).await;
    }

    /// Moves a message that is in progress elsewhere to the tail, after a wait.
    pub(super) async fn defer(&self, delivery: Unsettled<'_>) -> Settlement {
        let cx = delivery.cx();
        // A suspect cannot run until its lease expires, and must not hold up the client meanwhile.
        delivery.token.release_isolation();
        cx.sleep(cx.handling.in_progress_wait).await;
        let mut copy = copies::unchanged(delivery.received, &cx.queue);
        priority::demote(&mut copy.properties);
        self.copier
            .replace(delivery, copy, "it was in progress elsewhere", Settlement::InProgress)
            .await
    }

    async fn wait_for_part(
        &self,
        delivery: Unsettled<'_>,
        make: MakeCopy,
        waiting: &Waiting<'_>,
    ) -> Outgoing {
        let wait = wait_for_part(delivery, &self.copier, waiting.delay).await;
        copy_for(wait, delivery, make, waiting)
    }
}

/// Parks a message that asks for a longer wait than its inbox's retention. Its duplicate could succeed and
/// be forgotten meanwhile, and both would take effect.
fn refuse_wait(
    delivery: Unsettled<'_>,
    delay: Duration,
    reason: &str,
) -> Option<DeadLetter<'static>> {
    let retention = delivery.consumer.processor.retention().filter(|kept| *kept < delay)?;
    Some(DeadLetter::parked(format!(
        "it asked to wait {delay:?}, but its inbox remembers a message for {retention:?}, so it \
         could take effect after its duplicate; raise the inbox's `retention`, or shorten the \
         wait: {reason}"
    )))
}

/// The copy that waits in a delay queue, or that follows a wait in the consumer.
fn copy_for(
    wait: Wait,
    delivery: Unsettled<'_>,
    make: MakeCopy,
    waiting: &Waiting<'_>,
) -> Outgoing {
    let (cx, received) = (delivery.cx(), delivery.received);
    let (mut copy, covered) = match wait {
        Wait::InConsumer(waited) => (make(received, &cx.queue), waited),
        Wait::InBroker(delay_queue) => {
            let mut copy = make(received, &delay_queue.name);
            if delay_queue.is_quorum {
                priority::suspend(&mut copy.properties);
            }
            (copy, delay_queue.wait)
        }
    };
    let frame_max = cx.client.frame_max();
    // First, because the reason takes whatever room is left in the frame.
    Destination { exchange: &received.exchange, routing_key: &received.routing_key }
        .record(&mut copy.properties, frame_max);
    waiting.write(&mut copy.properties, covered, frame_max);
    copy
}

/// Moves the message to the tail of its queue without using an attempt or a delivery. One that `has_run`
/// without a crash loses its crash count and its priority. Returns `false` if the copy failed.
pub(super) async fn move_to_tail(delivery: Unsettled<'_>, has_run: bool) -> bool {
    let (cx, received) = (delivery.cx(), delivery.received);
    let mut copy = copies::raw(received, &cx.queue);
    if has_run {
        priority::demote(&mut copy.properties);
    } else {
        copy = copies::with_crashes(received, copy);
    }
    if is_reported(received) {
        mark_reported(&mut copy, received);
    }
    Destination { exchange: &received.exchange, routing_key: &received.routing_key }
        .record(&mut copy.properties, cx.client.frame_max());
    if let Some(waiting) = Waiting::of_early(received) {
        waiting.write(&mut copy.properties, Duration::ZERO, cx.client.frame_max());
    }
    requeue_as(delivery, copy).await
}

/// Like [`move_to_tail`], but nacks the message if the copy fails.
pub(super) async fn requeue_by_copy(delivery: Unsettled<'_>, has_run: bool) -> Settlement {
    if move_to_tail(delivery, has_run).await { Settlement::Returned } else { delivery.requeue() }
}

/// Moves deliveries that have not run, and returns those whose copy failed.
pub(super) async fn move_all_to_tail(consumer: &Arc<Shared>, tasks: Vec<Task>) -> Vec<Task> {
    let try_move = async |task: Task| {
        let received = Arc::new(consumer.read(task.delivery.clone()));
        let token = consumer.token(&task.settler, &received, &task.admission, None);
        let is_moved =
            move_to_tail(Unsettled { consumer, token: &token, received: &received }, false).await;
        drop(token);
        (!is_moved).then_some(task)
    };
    join_all(tasks.into_iter().map(try_move)).await.into_iter().flatten().collect()
}
