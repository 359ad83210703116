//! The handle that settles a pulled message.

use std::{fmt, sync::Weak};

use tokio::sync::oneshot;
use tracing::Span;

use super::{reader_buffer::Answer, shared::Shared};
use crate::error::HandlerError;

/// Settles one message of [`Deliveries`](super::Deliveries).
///
/// Its methods return at once, and the consumer settles the message in the background. If the
/// channel was lost or the consumer has stopped, they have no effect, and the broker redelivers the
/// message.
///
/// Dropping it logs a warning. The message is yielded again after a second, without using an attempt
/// or the queue's delivery limit. If the consumer closes first, it is requeued like an unread one.
#[must_use = "dropping it delivers the message again"]
pub struct Acker {
    /// `None` once it has answered.
    answer: Option<oneshot::Sender<Answer>>,
    span: Span,
    consumer: Weak<Shared>,
}

impl Acker {
    pub(super) fn new(answer: oneshot::Sender<Answer>, span: Span, consumer: Weak<Shared>) -> Self {
        Self { answer: Some(answer), span, consumer }
    }

    /// Acknowledges the message, like a handler that returns `Ok`.
    pub fn ack(mut self) {
        self.send(Answer::Acknowledged);
    }

    /// Fails the attempt, like a handler that returns this error. The message is retried,
    /// dead-lettered or [rejected](super::ConsumerBuilder::reject_failures), and a
    /// [`fatal`](crate::fatal) error skips the retries.
    ///
    /// If a shutdown had begun before this call, a message that would be rejected is requeued.
    #[doc(alias = "reject")]
    pub fn fail(mut self, error: impl Into<HandlerError>) {
        let precedes_shutdown =
            self.consumer.upgrade().is_some_and(|consumer| !consumer.is_shutting_down());
        self.send(Answer::Failed { verdict: error.into().into(), precedes_shutdown });
    }

    /// Returns the message to the broker, for any consumer of the queue. It uses no attempt.
    ///
    /// A first delivery is nacked. A [redelivered](super::Message::redelivered) message moves to the
    /// tail of the queue after a second, so that a quorum queue's delivery limit does not end it. It
    /// then arrives as a first delivery again.
    ///
    /// With [`reject_failures`](super::ConsumerBuilder::reject_failures) it always returns at once,
    /// and counts towards a quorum queue's delivery limit. At that limit, **a queue without a
    /// dead-letter exchange discards it**. A classic queue has no limit.
    #[doc(alias = "nack")]
    pub fn requeue(mut self) {
        self.send(Answer::Requeued);
    }

    /// The message's `consume` span. Instrument your work with it, so that its logs name the message
    /// and its sends continue the trace.
    #[must_use]
    pub fn span(&self) -> Span {
        self.span.clone()
    }

    fn send(&mut self, answer: Answer) {
        if let Some(sender) = self.answer.take() {
            // It fails only if the consumer has stopped, which has requeued the message.
            let _ = sender.send(answer);
        }
    }
}

impl Drop for Acker {
    fn drop(&mut self) {
        self.send(Answer::Dropped { by_panic: std::thread::panicking() });
    }
}

impl fmt::Debug for Acker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acker").finish_non_exhaustive()
    }
}
