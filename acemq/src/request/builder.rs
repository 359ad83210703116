//! How a requester is set up and started.

use std::{fmt, future::IntoFuture, sync::Arc, time::Duration};

use super::{Requester, replies::Replies, requester::Inner};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{connection::Client, error::Result, runtime::Phase, util::BoxFuture};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// A builder returned by [`Client::requester`]. Await it to start the requester.
#[must_use = "a requester starts by awaiting it"]
pub struct RequesterBuilder {
    client: Client,
    timeout: Duration,
    direct: bool,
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
    /// Dropping the future leaves nothing running.
    pub fn requester(&self) -> RequesterBuilder {
        RequesterBuilder { client: self.clone(), timeout: DEFAULT_TIMEOUT, direct: false }
    }
}

impl RequesterBuilder {
    /// Sets the default timeout for a request, including publishing it. Default 30 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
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
        let replies = Arc::new(Replies::new(self.client.clone(), self.timeout, self.direct)?);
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
            .finish_non_exhaustive()
    }
}
