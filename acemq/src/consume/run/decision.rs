//! What a discipline decides about a message after an attempt. [`settle`](super::settle) carries it out.

use std::{borrow::Cow, sync::Arc};

use super::halt::Halt;
use crate::{
    handler::{HandlerContext, Received, Retry, Verdict},
    interceptor::Settlement,
    util::BoxFuture,
};

pub(crate) enum Decision<'a> {
    Ack,
    /// The future replaces it with a copy in some queue, and may wait before that.
    Copy(BoxFuture<'a, Settlement>),
    /// It stays unacknowledged until its next attempt. With a `halt`, it waits at the head of its lane in
    /// the dispatcher, where it occupies the prefetch but no concurrency slot. Otherwise it keeps its slot.
    Hold {
        retry: Box<Retry>,
        halt: Option<Arc<Halt>>,
    },
    /// It is left to the queue's dead-letter exchange.
    Reject(DeadLetter<'a>),
    Requeue,
    /// Like `Requeue`, and a delivery limit counts it on every RabbitMQ version.
    RequeueCounted,
}

/// The end of a message that gets no further attempt.
pub(crate) struct DeadLetter<'a> {
    pub(crate) reason: Cow<'a, str>,
    /// `Parked`, `Rejected` after a fatal error, or `DeadLettered` after the last attempt.
    pub(crate) settlement: Settlement,
    /// Whether its copy keeps the headers as they arrived, instead of those of its envelope.
    pub(crate) is_raw: bool,
}

impl<'a> DeadLetter<'a> {
    /// The end that follows `verdict`, if a failure was the last attempt. `None` if the message is not
    /// at fault, and has to be delivered again.
    pub(crate) fn after(
        cx: &HandlerContext,
        received: &Received,
        verdict: &'a Verdict,
    ) -> Option<Self> {
        let exhausted = |reason| match (cx.exceeded_age(received), received.envelope.attempt()) {
            (Some(limit), _) => format!("exceeded the maximum message age of {limit:?}: {reason}"),
            (None, 1) => format!("exhausted 1 attempt: {reason}"),
            (None, attempts) => format!("exhausted {attempts} attempts: {reason}"),
        };
        let (reason, settlement) = match verdict {
            Verdict::Failed(why, _) => (exhausted(why).into(), Settlement::DeadLettered),
            Verdict::Mismatch(why) => (exhausted(why).into(), Settlement::Parked),
            Verdict::Fatal(why) | Verdict::Unanswered(why) | Verdict::Invalid(why) => {
                (why.into(), Settlement::Rejected)
            }
            Verdict::Parked(why) | Verdict::Undecodable(why) => (why.into(), Settlement::Parked),
            _ => return None,
        };
        let is_raw = matches!(verdict, Verdict::Invalid(_) | Verdict::Undecodable(_));
        Some(Self { reason, settlement, is_raw })
    }
}
