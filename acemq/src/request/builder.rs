//! The requester builder.

use std::{fmt, future::IntoFuture, sync::Arc, time::Duration};

use super::{Requester, replies::Replies, requester::Inner};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{connection::Client, error::Result, runtime::Phase, util::BoxFuture};

pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// A builder returned by [`Client::requester`]. Await it to start the requester.
#[must_use = "a requester starts by awaiting it"]
pub struct RequesterBuilder {
    client: Client,
    timeout: Duration,
    direct: bool,
    skips_abandoned: bool,
}

impl Client {
    /// Creates a [`Requester`]. One is usually enough: it multiplexes any number of requests and
    /// destinations over one reply queue and one channel.
    ///
    /// Awaiting the builder declares the reply queue and subscribes to it.
    ///
    /// # Errors
    /// [`ErrorKind::Refused`] without permission to declare a queue, [`ErrorKind::Config`] for a
    /// zero timeout, [`ErrorKind::Closed`] on a closed client, or a connection error.
    ///
    /// # Cancellation
    /// If the future is dropped, its reply queue is removed in the background.
    pub fn requester(&self) -> RequesterBuilder {
        RequesterBuilder {
            client: self.clone(),
            timeout: DEFAULT_TIMEOUT,
            direct: false,
            skips_abandoned: false,
        }
    }
}

impl RequesterBuilder {
    /// Sets the default timeout for a request, including publishing it. Default 30 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Lets responders skip requests that have timed out, so that a backlog of them does not delay
    /// new ones. By default, every request is handled.
    ///
    /// Each request carries its deadline. A responder acknowledges it unhandled from 5 seconds
    /// later, which allows for clock skew, and counts it as
    /// [`expired`](super::ResponderCounters::expired). It warns at most once a minute. A replayed
    /// request is always handled. Responders in other languages ignore the deadline.
    pub fn skip_abandoned(mut self) -> Self {
        self.skips_abandoned = true;
        self
    }

    /// Uses RabbitMQ direct reply-to: replies arrive on the publishing channel instead of a queue.
    /// This is slightly faster and needs no permission to declare queues.
    ///
    /// If the connection or channel closes, requests in flight fail immediately with
    /// [`ErrorKind::Lost`]. Responders cannot detect that the requester has gone. A second direct
    /// requester on the same client, or any on the in-memory broker, fails with
    /// [`ErrorKind::Unsupported`].
    pub fn direct_reply_to(mut self) -> Self {
        self.direct = true;
        self
    }

    async fn run(self) -> Result<Requester> {
        let mut replies = Replies::new(self.client.clone(), self.timeout, self.direct)?;
        replies.sends_deadlines = self.skips_abandoned;
        let replies = Arc::new(replies);
        if !self.direct {
            self.client.yield_to_recoveries().await?;
        }
        let source = replies.subscribe().await?;
        replies.start(source);
        let inner = Inner { replies };
        if !self.client.register(Phase::Requesters, &inner.replies) {
            return Err(inner.replies.closed("start a requester"));
        }
        Ok(Requester::new(inner))
    }
}

impl IntoFuture for RequesterBuilder {
    type Output = Result<Requester>;
    type IntoFuture = BoxFuture<'static, Result<Requester>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for RequesterBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequesterBuilder")
            .field("timeout", &self.timeout)
            .field("direct", &self.direct)
            .field("skips_abandoned", &self.skips_abandoned)
            .finish_non_exhaustive()
    }
}
