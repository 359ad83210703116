//! A stream of deliveries, for applications that pull messages and settle them later.
//!
//! It is an ordinary consumer whose handler is a [`Buffer`]. That handler offers its message to the reader,
//! and then waits for the answer of the message's [`Acker`]. So retries, dead letters and crash detection
//! need no second implementation.

mod buffer;

use std::{
    fmt,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::Stream;
use tokio::{sync::oneshot, time::Instant};
use tracing::Span;

use self::buffer::{Answer, Buffer, Unread};
use super::{
    build::ConsumerBuilder,
    consumer::Consumer,
    run::{Feed, Shared},
};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    codec::Decode,
    error::{HandlerError, Result},
    handler::{Message, Received, Verdict},
};

impl<T: Send + 'static, C: Decode<T>> ConsumerBuilder<T, C> {
    /// Starts the consumer without a handler. The stream yields each message in the queue's order,
    /// with an [`Acker`] that settles it later, from any task.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// # async fn charge(_: &str) -> std::io::Result<()> { Ok(()) }
    /// use futures_util::StreamExt as _;
    ///
    /// # let mq = acemq::connect("memory://deliveries-example").await?;
    /// # mq.declare_queue(&acemq::Queue::new("orders").dead_letters()).await?;
    /// # mq.send_to_queue("orders", "o-1").await?;
    /// let mut orders = mq.consumer::<String>("orders").deliveries().await?;
    /// while let Some((order, acker)) = orders.next().await {
    ///     match charge(order.payload()).await {
    ///         Ok(()) => acker.ack(),
    ///         Err(error) => acker.fail(error),
    ///     }
    /// #   break;
    /// }
    /// orders.close().await?;
    /// # mq.close().await
    /// # }
    /// ```
    ///
    /// Retries, dead letters, [crash counting](Self::crash_limit) and reconnects work as for a
    /// handler. An undecodable message is parked or rejected, and never appears. A message that is
    /// retried, requeued or suspected of a crash loses its place.
    ///
    /// A message that is still unsettled for the broker's consumer timeout after it was read fails
    /// that attempt. acemq cannot cancel the reader, so its later answer has no effect.
    ///
    /// The whole [`prefetch`](Self::prefetch) is decoded ahead. Each message's interceptors, span and
    /// duration metric begin then, so they include the time for which it is unread.
    ///
    /// The prefetch also limits how many messages are unsettled, and it drops to 1 after repeated
    /// crashes. To read batches, use `ready_chunks` or a timeout: `chunks` may wait for messages that
    /// cannot arrive.
    ///
    /// # Errors
    /// See [`start`](Self::start). Also [`ErrorKind::Config`] with the options that need a handler:
    /// [`idempotent`](Self::idempotent), [`idempotency_key`](Self::idempotency_key),
    /// [`in_progress_wait`](Self::in_progress_wait), [`concurrency`](Self::concurrency),
    /// [`handler_timeout`](Self::handler_timeout), [`layer`](Self::layer),
    /// [`rate_limit`](Self::rate_limit), [`circuit_breaker`](Self::circuit_breaker) and
    /// [ordering](Self::ordered_by_key).
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    #[doc(alias = "basic_consume", alias = "pull")]
    pub async fn deliveries(mut self) -> Result<Deliveries<T>> {
        let buffer = Arc::new(Buffer::new());
        self.options.feed = Feed::Pull(Arc::clone(&buffer) as _);
        let consumer = self.start_invoking(Arc::clone(&buffer)).await?;
        Ok(Deliveries { buffer, consumer: Arc::new(consumer) })
    }
}

/// A stream of messages, each with its [`Acker`]. Created by [`ConsumerBuilder::deliveries`].
/// Waiting for the next message is cancel safe.
///
/// It continues after a lost connection. The unsettled messages then arrive again, behind later ones
/// if the broker is slow to notice the loss. The stream ends when its consumer or client begins to
/// close. A shutdown or [pause](Consumer::pause) requeues the messages that are still unread,
/// and counts them as [`returned`](super::ConsumerCounters::returned).
///
/// Dropping it logs a warning, and closes the consumer gracefully in the background. If the process
/// ends first, acknowledged messages may be redelivered, so call [`close`](Self::close). Outside a
/// shutdown, the drop also counts as a [crash](ConsumerBuilder::crash_limit) for a message whose
/// `Acker` was dropped with it, as when `?` leaves the loop.
/// A panic of the reader counts in the same way. Dropping an `Acker` and then closing the stream or the
/// client is a graceful shutdown, which never dead-letters a message. So is any drop after
/// `run_until_signal` has begun to stop.
///
/// Health is degraded if no message has been settled for a minute, while some are unread or the
/// prefetch is full. In a test,
/// [`wait_until_idle`](crate::testing::MemoryBroker::wait_until_idle) needs a running reader.
#[must_use = "dropping the stream closes its consumer"]
pub struct Deliveries<T> {
    buffer: Arc<Buffer<T>>,
    consumer: Arc<Consumer>,
}

impl<T> Deliveries<T> {
    /// The consumer behind this stream, to pause, inspect or close it from another task. It does not
    /// keep the consumer running after the stream is dropped.
    #[must_use]
    pub fn consumer(&self) -> Arc<Consumer> {
        Arc::clone(&self.consumer)
    }

    /// Shuts down gracefully: waits until the messages that were read are settled, up to the client's
    /// drain timeout, and requeues the unread ones in order. Settle or drop this task's
    /// [`Acker`]s first, or it waits for them until the timeout.
    ///
    /// # Errors
    /// See [`Consumer::close`]. An unsettled message counts as a running handler.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn close(self) -> Result<()> {
        self.consumer.close().await
    }
}

impl<T> Stream for Deliveries<T> {
    type Item = (Message<T>, Acker);

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let shared = &self.consumer.shared;
        while let Some(Unread { message, answer, span, .. }) =
            ready!(self.buffer.poll_take(context))
        {
            let Err(verdict) = admit(shared, &message.received()) else {
                let acker = Acker { answer: Some(answer), span, consumer: Arc::downgrade(shared) };
                return Poll::Ready(Some((message, acker)));
            };
            // It fails only if the consumer has stopped, which has requeued the message.
            let _ = answer.send(Answer::Verdict { verdict, precedes_shutdown: false });
        }
        Poll::Ready(None)
    }
}

/// Refuses a message that has expired while it was unread, or whose earlier delivery has used up the
/// broker's consumer timeout meanwhile.
fn admit(Shared { settings, timed_out, .. }: &Shared, received: &Received) -> Result<(), Verdict> {
    if !timed_out.includes(received) {
        return received.check_expiry();
    }
    // Only a new run can continue the attempts that were made in place. That run fails at once.
    if settings.handling.retries_in_place {
        return Err(Verdict::Postponed { delay: Duration::ZERO, may_crash: false });
    }
    timed_out.take(received);
    Err(Verdict::broker_timeout())
}

impl<T> Drop for Deliveries<T> {
    fn drop(&mut self) {
        let shared = &self.consumer.shared;
        if !shared.is_shutting_down() {
            tracing::warn!(
                queue = %shared.cx.queue,
                "a stream of deliveries was dropped, so its consumer is closing; call `close`, or \
                 acknowledged messages may be redelivered when the process ends"
            );
        }
        // `run_until_signal` drops a slow reader before it closes the client, which is no crash either.
        if !shared.is_shutting_down() && !shared.cx.client.is_shutting_down() {
            self.buffer.abandon();
        }
        // The supervisor ends this shutdown within the drain timeout.
        shared.dispatcher.stop();
        shared.cx.lifecycle.close_by(Instant::now() + shared.cx.client.options().drain_timeout);
    }
}

impl<T> fmt::Debug for Deliveries<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Deliveries").field("consumer", &self.consumer).finish_non_exhaustive()
    }
}

/// Settles one message of [`Deliveries`].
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
    /// Acknowledges the message, like a handler that returns `Ok`.
    pub fn ack(mut self) {
        self.send(Answer::Verdict { verdict: Verdict::Accepted, precedes_shutdown: false });
    }

    /// Fails the attempt, like a handler that returns this error. The message is retried,
    /// dead-lettered or [rejected](ConsumerBuilder::reject_failures), and a
    /// [`fatal`](crate::fatal) error skips the retries.
    ///
    /// If a shutdown had begun before this call, a message that would be rejected is requeued.
    #[doc(alias = "reject")]
    pub fn fail(mut self, error: impl Into<HandlerError>) {
        let precedes_shutdown =
            self.consumer.upgrade().is_some_and(|consumer| !consumer.is_shutting_down());
        self.send(Answer::Verdict { verdict: error.into().into(), precedes_shutdown });
    }

    /// Returns the message to the broker, for any consumer of the queue. It uses no attempt.
    ///
    /// A first delivery is nacked. A [redelivered](Message::redelivered) message moves to the
    /// tail of the queue after a second, so that a quorum queue's delivery limit does not end it. It
    /// then arrives as a first delivery again.
    ///
    /// With [`reject_failures`](ConsumerBuilder::reject_failures) it always returns at once,
    /// and counts towards a quorum queue's delivery limit. At that limit, **a queue without a
    /// dead-letter exchange discards it**. A classic queue has no limit.
    #[doc(alias = "nack")]
    pub fn requeue(mut self) {
        self.send(Answer::Verdict { verdict: Verdict::RequeueRequested, precedes_shutdown: false });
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
