//! The handle of a running requester.

use std::{fmt, sync::Arc};

use tokio::time::Instant;

use super::{Requests, replies::Replies};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{error::Result, runtime::Component as _};

/// A request/reply (RPC) client, returned by [`Client::requester`](crate::Client::requester).
/// Clones are cheap and share the same reply queue.
///
/// The reply queue is exclusive and is deleted with the requester or its connection. It is
/// redeclared after a reconnect or deletion. Pending requests keep waiting and receive replies sent
/// after that. If a reply was lost with the queue, the request times out and the error mentions the
/// loss.
///
/// Replies are matched by correlation id, so one requester serves any number of concurrent callers
/// and destinations. A second requester costs another queue and channel, and is useful only if it
/// must be closed separately.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::{HandlerError, Message, Queue};
///
/// async fn price(article: Message<String>) -> Result<u64, HandlerError> {
///     match &**article.payload() {
///         "book" => Ok(1_250),
///         other => Err(acemq::fatal(format!("no such article: {other}")).into()),
///     }
/// }
///
/// let mq = acemq::connect("memory://requester-example").await?;
/// mq.declare_queue(&Queue::new("prices").dead_letters()).await?;
/// let responder = mq.consumer::<String>("prices").concurrency(8).respond(price).await?;
///
/// let requester = mq.requester().await?;
/// let prices = requester.to::<String, u64>("", "prices");
/// assert_eq!(prices.request(&"book".to_owned()).await?, 1_250);
///
/// let error = prices.request(&"dragon".to_owned()).await.unwrap_err();
/// assert_eq!(error.kind(), acemq::ErrorKind::Responder);
/// # drop(responder);
/// # mq.close().await
/// # }
/// ```
///
/// Dropping the last clone, [`Requests`] included, stops it.
#[derive(Clone)]
#[must_use = "dropping a requester stops it"]
pub struct Requester(Arc<Inner>);

pub(super) struct Inner {
    pub(super) replies: Arc<Replies>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.replies.lifecycle.stop();
    }
}

/// A snapshot returned by [`Requester::counters`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequesterCounters {
    /// Requests whose reply arrived in time and was decoded.
    pub answered: u64,
    /// Requests that timed out.
    pub timed_out: u64,
    /// Requests that failed for another reason or were cancelled.
    pub failed: u64,
    /// Late, duplicate or unknown replies.
    pub unmatched: u64,
    /// Requests waiting for a reply.
    pub in_flight: u64,
}

impl Requester {
    pub(super) fn new(inner: Inner) -> Self {
        Self(Arc::new(inner))
    }

    pub(super) fn replies(&self) -> &Arc<Replies> {
        &self.0.replies
    }

    /// Creates a sender for requests of type `Q` with replies of type `A`. An empty `exchange`
    /// routes to the queue named by `routing_key`. By default, requests are encoded as JSON and
    /// replies are decoded by content type.
    pub fn to<Q, A>(
        &self,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
    ) -> Requests<Q, A> {
        Requests::new(self.clone(), exchange.into(), routing_key.into())
    }

    /// The reply queue's name. It may change after a reconnect.
    #[must_use]
    pub fn reply_queue(&self) -> String {
        (*self.0.replies.queue()).to_owned()
    }

    /// A snapshot of the counters.
    #[must_use]
    pub fn counters(&self) -> RequesterCounters {
        self.0.replies.read_counters()
    }

    /// Closes the requester and all its clones, and releases the reply queue. Pending requests fail
    /// immediately with [`ErrorKind::Closed`]. Calling it again is harmless.
    /// [`Client::close`](crate::Client::close) closes requesters after consumers, whose handlers
    /// may be waiting for replies.
    ///
    /// # Errors
    /// Currently never fails.
    ///
    /// # Cancellation
    /// Shutdown continues if the future is dropped.
    pub async fn close(&self) -> Result<()> {
        let replies = &self.0.replies;
        replies.shutdown(Instant::now() + replies.client.options().drain_timeout).await
    }
}

impl fmt::Debug for Requester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requester")
            .field("reply_queue", &self.0.replies.queue())
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
