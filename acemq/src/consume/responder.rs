//! The handle of a running responder.

use std::{fmt, future::IntoFuture, sync::Arc};

use super::{Consumer, answer::Counters, start::Recipe};
#[cfg(doc)]
use crate::{ConsumerBuilder, ErrorKind, HandlerError, RetryPolicy};
use crate::{error::Result, transport::BoxFuture};

/// A consumer that replies to requests. Created by [`ConsumerBuilder::respond`].
///
/// A request is acknowledged after its reply is confirmed and routed. While the broker is
/// unavailable, the reply is retried without rerunning the handler; closing meanwhile requeues the
/// request. If the reply queue does not exist, the request is dead-lettered without a retry and can
/// be replayed.
///
/// A request fails permanently on [`HandlerError::fatal`], or on any error or panic once the
/// [`retry`](ConsumerBuilder::retry) policy is exhausted (one attempt by default). Only then does
/// the requester receive the error. The request is dead-lettered, or parked if it is undecodable.
///
/// A request without a reply address is dead-lettered unhandled. An
/// [`idempotent`](ConsumerBuilder::idempotent) responder acknowledges duplicates without replying.
///
/// As with a [`Consumer`], dropping it stops it immediately; [`close`](Self::close) lets handlers
/// finish and reply.
#[must_use = "dropping a responder stops it"]
pub struct Responder {
    consumer: Consumer,
    counters: Arc<Counters>,
}

/// A snapshot from [`Responder::counters`]. The [`consumer`](Responder::consumer) counts how the
/// requests were settled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResponderCounters {
    /// Replies that reached their queue.
    pub answered: u64,
    /// Requests that failed permanently.
    pub failed: u64,
    /// Requests without a reply address.
    pub unanswerable: u64,
    /// Replies whose queue did not exist.
    pub undelivered: u64,
}

/// Starts a responder when awaited. Created by [`ConsumerBuilder::respond`].
#[must_use = "nothing starts until this is awaited"]
pub struct StartResponder {
    recipe: Recipe,
    counters: Arc<Counters>,
}

impl StartResponder {
    pub(super) fn new(recipe: Recipe, counters: Arc<Counters>) -> Self {
        Self { recipe, counters }
    }

    async fn run(self) -> Result<Responder> {
        let Self { recipe, counters } = self;
        Ok(Responder { consumer: recipe.start_one().await?, counters })
    }
}

impl Responder {
    /// The name of the request queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        self.consumer.queue()
    }

    /// The underlying consumer, to inspect, pause or reconfigure.
    #[must_use = "this only returns the consumer"]
    pub fn consumer(&self) -> &Consumer {
        &self.consumer
    }

    /// A snapshot of the counters.
    #[must_use]
    pub fn counters(&self) -> ResponderCounters {
        self.counters.read()
    }

    /// Unsubscribes, requeues prefetched requests and waits for running handlers and their replies,
    /// up to the client's drain timeout.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] if handlers were still running, in which case they are cancelled and
    /// their messages requeued. Also if the broker did not take the last acks in time, so handled
    /// messages may be redelivered. The responder is closed regardless.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn close(&self) -> Result<()> {
        self.consumer.close().await
    }
}

impl IntoFuture for StartResponder {
    type Output = Result<Responder>;
    type IntoFuture = BoxFuture<'static, Result<Responder>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for StartResponder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StartResponder")
            .field("queue", &self.recipe.settings.queue)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Responder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Responder")
            .field("queue", &self.queue())
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
