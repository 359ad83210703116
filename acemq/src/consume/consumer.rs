//! The handle of a running consumer.

use std::{fmt, sync::Arc};

use tokio::{sync::watch, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use super::{ConsumerCounters, HaltedKey, runtime::Core, start::NO_PREFETCH};
use crate::{
    connection::Part as _,
    error::{Error, ErrorKind, Result},
};

/// The state of a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConsumerState {
    /// Subscribed and receiving messages.
    Receiving,
    /// Subscribed, but the idempotency or checkpoint store is failing. Messages wait while the
    /// store call is retried.
    Waiting {
        /// The store's error.
        reason: String,
    },
    /// Unsubscribed by [`Consumer::pause`].
    Paused,
    /// Resubscribing after losing the connection, channel or queue.
    Recovering {
        /// The number of the next attempt, starting at 1.
        attempt: u32,
        /// The most recent error.
        reason: String,
    },
    /// Unsubscribed because a message failed and later ones must not overtake it. A partition
    /// consumer can be resumed; a stream consumer cannot (see
    /// [`StreamConsumer::stopped_by`](crate::StreamConsumer::stopped_by)).
    Halted {
        /// The id of the failed message.
        message_id: String,
        /// The number of attempts made.
        attempts: u32,
        /// The error of the last attempt.
        reason: String,
    },
    /// Closed.
    Closed,
}

/// A running consumer. Created by [`ConsumerBuilder::start`](super::ConsumerBuilder::start).
///
/// Dropping it cancels running handlers at their next await and requeues unacknowledged messages.
/// Use [`close`](Self::close) for a graceful shutdown.
#[must_use = "dropping a consumer stops it"]
pub struct Consumer {
    core: Arc<Core>,
    _task: AbortOnDropHandle<()>,
}

impl Consumer {
    pub(super) fn new(core: Arc<Core>, task: AbortOnDropHandle<()>) -> Self {
        Self { core, _task: task }
    }

    pub(super) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// The name of the consumed queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        &self.core.queue
    }

    /// The current state.
    #[must_use]
    pub fn state(&self) -> ConsumerState {
        self.core.state.borrow().clone()
    }

    /// Subscribes to state changes.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<ConsumerState> {
        self.core.state.subscribe()
    }

    /// A snapshot of the counters.
    #[must_use]
    pub fn counters(&self) -> ConsumerCounters {
        self.core.counters.read()
    }

    /// The ordering keys that have halted after a failure. See [`OnFailure`](crate::OnFailure).
    #[must_use]
    pub fn halted(&self) -> Vec<HaltedKey> {
        self.core.work.halted()
    }

    /// Resumes a halted key, starting with the failed message. Returns `false` if the key is not
    /// halted.
    pub fn resume_key(&self, key: &str) -> bool {
        let resumed = self.core.work.resume(key);
        if let Some(another) = resumed {
            self.core.start(another);
        }
        resumed.is_some()
    }

    /// Closes it by that time.
    pub(crate) async fn close_by(&self, deadline: Instant) -> Result<()> {
        self.core.stop(deadline).await
    }

    /// Unsubscribes until [`resume`](Self::resume) and requeues prefetched messages. Once this
    /// resolves no new handler starts; running ones continue and appear in
    /// [`counters`](Self::counters).
    ///
    /// The broker sees the consumer leave: it may delete an auto-delete queue or activate another
    /// single active consumer. A quorum queue counts each requeue as a delivery.
    ///
    /// An ordered consumer first waits for its handlers, so do not await this in one. Halted keys
    /// are retried on resume.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the consumer is closing or closed. Losing the channel meanwhile is
    /// not an error.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn pause(&self) -> Result<()> {
        self.core.control.want(|wish| wish.paused = true).await;
        self.unless_closed("pause")
    }

    /// Resumes a paused or halted consumer; otherwise does nothing. Resolves once the broker
    /// accepts the subscription.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the consumer is closing or closed. [`ErrorKind::Lost`] if the
    /// connection or queue is unavailable; the consumer keeps retrying.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn resume(&self) -> Result<()> {
        self.core.control.want(|wish| (wish.paused, wish.halted) = (false, None)).await;
        if self.core.is_one_lane() {
            // Where it was resumed before it could leave. The lane has no name.
            self.resume_key("");
        }
        self.unless_closed("resume")?;
        match self.state() {
            ConsumerState::Recovering { reason, .. } => Err(self.error(
                ErrorKind::Lost,
                "resume",
                &format!("{reason}; retrying in the background"),
            )),
            _ => Ok(()),
        }
    }

    /// Changes the prefetch (minimum 1) without affecting messages in flight. RabbitMQ fixes the
    /// prefetch per subscription, so this replaces the subscription on the same channel. Earlier
    /// unacknowledged messages do not count against the new limit.
    ///
    /// An ordered consumer instead waits for its handlers, requeues everything and resubscribes,
    /// which deletes an auto-delete queue. Its prefetch can only grow, because a smaller one could
    /// reorder requeued messages in a quorum queue.
    ///
    /// A paused or recovering consumer applies the value when it next subscribes.
    ///
    /// # Errors
    /// * [`ErrorKind::Config`] for 0.
    /// * [`ErrorKind::Unsupported`] for an exclusive consumer that is not paused, a partition
    ///   consumer, or a decrease on an ordered consumer.
    /// * [`ErrorKind::Closed`] if the consumer is closing or closed.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn set_prefetch(&self, count: u16) -> Result<()> {
        const WHAT: &str = "change the prefetch of";
        if count == 0 {
            return Err(self.error(ErrorKind::Config, WHAT, NO_PREFETCH));
        }
        if self.core.exclusive && self.state() != ConsumerState::Paused {
            let why = "an exclusive consumer cannot open a second subscription; pause it first";
            return Err(self.error(ErrorKind::Unsupported, WHAT, why));
        }
        if self.core.is_one_lane() {
            let why = "a partition needs the same prefetch in every process";
            return Err(self.error(ErrorKind::Unsupported, WHAT, why));
        }
        if self.core.order.is_some() && count < self.core.control.wish().prefetch {
            let why = "a smaller prefetch could reorder messages; drain the queue and start a new \
                 consumer";
            return Err(self.error(ErrorKind::Unsupported, WHAT, why));
        }
        self.core.control.want(|wish| wish.prefetch = count).await;
        self.unless_closed(WHAT)
    }

    fn unless_closed(&self, what: &str) -> Result<()> {
        if self.core.closing.is_cancelled() || self.state() == ConsumerState::Closed {
            return Err(self.error(ErrorKind::Closed, what, "it is closed"));
        }
        Ok(())
    }

    fn error(&self, kind: ErrorKind, what: &str, why: &str) -> Error {
        Error::new(kind, format!("{what} the consumer of \"{}\": {why}", self.core.queue))
            .with_queue(&*self.core.queue)
    }

    /// Shuts down gracefully: unsubscribes, requeues prefetched messages and waits for running
    /// handlers, up to the client's drain timeout. Retries waiting in the consumer move to the tail
    /// of the queue immediately. Repeated calls return the first call's result.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] if handlers were still running, in which case they are cancelled and
    /// their messages requeued. Also if the broker did not take the last acks in time, so handled
    /// messages may be redelivered. The consumer is closed regardless.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn close(&self) -> Result<()> {
        self.close_by(Instant::now() + self.core.client.options().drain_timeout).await
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        // What no handler has begun goes back with its channel.
        drop(self.core.work.close());
        // In this order: what stops waiting because of the closing must not publish a copy of a
        // message that goes back with its channel.
        self.core.abort.cancel();
        self.core.closing.cancel();
        // Whoever waits for the end, such as the client's close, need not wait for this task.
        self.core.stranded.send_if_modified(|stranded| {
            let first = stranded.is_none();
            if first {
                *stranded = Some(0);
            }
            first
        });
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("queue", &self.core.queue)
            .field("state", &self.state())
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
