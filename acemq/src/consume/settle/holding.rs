//! The decisions and health of a consumer whose messages must not leave it before their last attempt.

use std::sync::Arc;

use super::copier::Copier;
use crate::{
    consume::run::{DeadLetter, Decision, Halt, HaltedKey, Shared, Unsettled},
    envelope::HeaderValue,
    handler::{Ended, Hold, OnFailure, Retry, Verdict},
    runtime::Condition,
};

/// How a discipline retries in place.
pub(crate) struct Holding<'a> {
    pub(crate) policy: OnFailure,
    /// Whether lanes keep the order. Otherwise a limited retry keeps its concurrency slot.
    pub(crate) is_ordered: bool,
    /// Without it, a dead letter is a reject.
    pub(crate) copier: Option<&'a Copier>,
}

impl<'a> Holding<'a> {
    pub(crate) fn decide(self, delivery: Unsettled<'a>, ended: &'a Ended<'_>) -> Decision<'a> {
        let verdict = &ended.verdict;
        if verdict.is_finished() {
            return Decision::Ack;
        }
        if let Some(retry) = Retry::after(ended, self.policy) {
            let keeps_slot = match retry.hold {
                Hold::Deferral(_) => true,
                Hold::Backoff(_) => !self.is_ordered && !self.policy.is_forever(),
                // These can last for hours.
                Hold::Snooze(_) | Hold::UntilResumed => false,
            };
            let halt = (!keeps_slot).then(|| self.halt(delivery, ended, retry.hold));
            return Decision::Hold { retry, halt };
        }
        match (DeadLetter::after(delivery.cx(), delivery.received, verdict), self.copier) {
            (Some(letter), Some(copier)) => {
                Decision::Copy(Box::pin(copier.dead_letter(delivery, letter)))
            }
            (Some(letter), None) => Decision::Reject(letter),
            (None, _) => Decision::Requeue,
        }
    }

    fn halt(&self, delivery: Unsettled<'_>, ended: &Ended<'_>, hold: Hold) -> Arc<Halt> {
        let (Unsettled { consumer, token, received }, Ended { attempt, verdict }) =
            (delivery, ended);
        let own_lane = || uuid::Uuid::new_v4().to_string().into();
        let requeues = received.properties.headers.get("x-delivery-count");
        let snooze = if let Verdict::Snoozed(why, _) = verdict { Some(&**why) } else { None };
        Arc::new(Halt {
            key: token.admission.key().map_or_else(own_lane, Arc::clone),
            is_ordered: self.is_ordered,
            message_id: received.envelope.id().to_owned(),
            attempts: attempt.job.attempts,
            reason: snooze.or_else(|| verdict.reason()).unwrap_or_default().to_owned(),
            hold,
            requeues: requeues.and_then(HeaderValue::as_i64).unwrap_or(0),
            _gauged: snooze.is_none().then(|| consumer.cx.meter.halted()),
        })
    }
}

/// The messages that a consumer holds.
pub(crate) struct Held<'a> {
    pub(crate) halted: &'a [HaltedKey],
    /// Describes the halted keys.
    pub(crate) subject: &'a str,
    /// Whether they fill the prefetch.
    pub(crate) is_full: bool,
}

impl Held<'_> {
    pub(crate) fn condition(self, consumer: &Shared) -> Option<Condition> {
        let Self { halted, subject, is_full } = self;
        let stopped =
            |held| format!("the queue has stopped, because {held} messages fill the prefetch");
        match halted.first().and_then(|first| consumer.dispatcher.halt_of(&first.key)) {
            Some(halt) if is_full => {
                Some(halt.condition(&format!("{}; {subject}", stopped("halted"))))
            }
            Some(halt) => Some(halt.condition(subject)),
            None => is_full.then(|| Condition::Degraded(stopped("snoozed"))),
        }
    }
}
