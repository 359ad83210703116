//! Settling a delivery that must not leave the consumer before its last attempt.
//!
//! It is *held*: it stays unacknowledged at the head of its lane in the dispatcher. Later deliveries with
//! its key wait behind it, and it occupies the prefetch, but no concurrency slot.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use super::copier::{Copier, DeadLetter};
use crate::{
    consume::run::{Admission, Halt, HaltedKey, Hold, Progress, Shared, Task, Unsettled},
    envelope::HeaderValue,
    handler::{AfterFailure, OnFailure, Settle, Verdict},
    interceptor::Settlement,
    runtime::Condition,
    telemetry::SpanEvent,
};

/// Ends a delivery that [`hold`] has not taken. Without a `copier`, its dead letter is a reject.
pub(crate) fn end<'a>(
    delivery: Unsettled<'a>,
    verdict: &'a Verdict,
    copier: Option<&'a Copier>,
) -> Settle<'a> {
    match (DeadLetter::after(delivery, verdict), copier) {
        (Some(letter), Some(copier)) => {
            Settle::Pending(Box::pin(copier.dead_letter(delivery, letter)))
        }
        (Some(letter), None) => Settle::Pending(Box::pin(reject(delivery, letter))),
        (None, _) => Settle::Done(delivery.requeue()),
    }
}

/// Holds the delivery if `policy` gives it another attempt, or stops at it. The log names its key if it
/// `is_ordered`.
pub(crate) fn hold(
    delivery: Unsettled<'_>,
    (verdict, attempts): (&Verdict, u32),
    policy: OnFailure,
    is_ordered: bool,
) -> Option<Settle<'static>> {
    let Unsettled { consumer, token, received } = delivery;
    let (reason, hold) = if let Verdict::Snoozed(reason, delay) = verdict {
        (&**reason, Hold::Snooze(*delay))
    } else {
        let (reason, requested) = verdict.failure()?;
        match policy.after(attempts, received.age(), requested) {
            AfterFailure::Retry(delay) => (reason, Hold::Backoff(delay)),
            AfterFailure::Stop => (reason, Hold::UntilResumed),
            AfterFailure::Skip => return None,
        }
    };
    let own_lane = || uuid::Uuid::new_v4().to_string().into();
    let key = token.admission.key().map_or_else(own_lane, Arc::clone);
    let requeues = received.properties.headers.get("x-delivery-count");
    let halt = Arc::new(Halt {
        key: Arc::clone(&key),
        message_id: received.envelope.id().to_owned(),
        attempts,
        reason: reason.to_owned(),
        hold,
        requeues: requeues.and_then(HeaderValue::as_i64).unwrap_or(0),
        _gauged: (!hold.is_snooze()).then(|| consumer.cx.meter.halted()),
    });
    let (envelope, failures) = match hold {
        Hold::UntilResumed => (None, 0),
        Hold::Snooze(_) => (Some(token.delivered.envelope.clone()), attempts - 1),
        // A retry inherits the interceptors' changes, as a copy does. Over unlimited retries, those would
        // pile up.
        Hold::Backoff(_) if policy.is_forever() => {
            (Some(token.delivered.envelope.next_attempt()), attempts)
        }
        Hold::Backoff(_) => (Some(received.envelope.next_attempt()), attempts),
    };
    let mut task = Task::new(received.delivery(), Arc::clone(token.settler), Admission::Key(key));
    task.progress = Some(Box::new(Progress { envelope, failures }));
    if !consumer.dispatcher.halt(task, Arc::clone(&halt)) {
        return Some(Settle::Done(Settlement::Returned));
    }
    token.halt.get_or_init(|| halt).log(&consumer.cx.queue, is_ordered);
    Some(Settle::Done(match hold {
        Hold::UntilResumed => Settlement::Halted,
        Hold::Snooze(_) => Settlement::Snoozed,
        Hold::Backoff(delay) => {
            SpanEvent::Retried { attempt: received.envelope.attempt(), delay, reason }.add();
            Settlement::Retried
        }
    }))
}

/// Leaves the message to the queue's dead-letter exchange.
async fn reject(delivery: Unsettled<'_>, letter: DeadLetter<'_>) -> Settlement {
    let Unsettled { consumer, token, received } = delivery;
    // A shutdown makes healthy handlers fail, for example by closing the client that they send with.
    // A reject may discard the message, so it is requeued instead.
    if consumer.is_shutting_down() && !token.precedes_shutdown.load(Relaxed) {
        consumer.cx.interrupted().await;
        return delivery.requeue();
    }
    if !token.reject() {
        return Settlement::Returned;
    }
    let reason = &*letter.reason;
    SpanEvent::DeadLettered { attempt: received.envelope.attempt(), reason }.add();
    tracing::warn!(
        queue = %consumer.cx.queue, message_id = received.envelope.id(),
        routing_key = &*received.routing_key, reason,
        "a message was rejected; the broker discards it unless its queue has a dead-letter exchange"
    );
    if letter.settlement == Settlement::Parked { Settlement::Rejected } else { letter.settlement }
}

/// The health of a consumer whose `first` halted key is one of those that `subject` describes. It
/// `is_full` if the held messages fill its prefetch.
pub(crate) fn held_condition(
    consumer: &Shared,
    first: Option<&HaltedKey>,
    subject: &str,
    is_full: bool,
) -> Option<Condition> {
    let stopped =
        |held| format!("the queue has stopped, because {held} messages fill the prefetch");
    match first.and_then(|first| consumer.dispatcher.halt_of(&first.key)) {
        Some(halt) if is_full => Some(halt.condition(&format!("{}; {subject}", stopped("halted")))),
        Some(halt) => Some(halt.condition(subject)),
        None => is_full.then(|| Condition::Degraded(stopped("snoozed"))),
    }
}
