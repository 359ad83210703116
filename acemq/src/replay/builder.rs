//! The replay builder.

use std::{fmt, future::IntoFuture, sync::Arc, time::Duration};

use super::{
    QueuedMessage, Replay, ReplayOutcome,
    handle::{Filter, Settings},
};
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    topology::{dead_letter_queue, parking_queue},
    transport::BoxFuture,
};

/// Configures a replay. Created by [`Client::replay`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::{Queue, ReplayReason};
///
/// let mq = acemq::connect("memory://replay-example").await?;
/// mq.declare_queue(&Queue::new("orders.new").dead_letters()).await?;
/// # mq.send_to_queue("orders.new.dlq", "o-1").await?;
///
/// let outcome = mq
///     .replay("orders.new") // out of orders.new.dlq, to orders.new
///     .limit(500)
///     .filter(|message| message.reason().is_none_or(|reason| !reason.contains("card declined")))
///     .await?;
/// println!("{outcome}"); // moved 1, skipped 0 (drained)
/// # assert_eq!(outcome.to_string(), "moved 1, skipped 0 (drained)");
/// assert_eq!(outcome.reason, ReplayReason::Drained);
/// # mq.close().await
/// # }
/// ```
///
/// A replay reads only as many messages as were ready at its start, so a message that fails again
/// is not moved twice. It publishes them in order, directly to the target queue, and acknowledges
/// each original once its copy is confirmed and routed. The copy has attempt 1, no failure reason,
/// and the headers `acemq-replayed-from`, `acemq-replayed-at` and `acemq-replay-count`.
///
/// Messages that the filter skips stay in the queue, as with a [`Peek`](super::Peek). They are held
/// on about one channel per 1,024 messages, and on at most half of the connection's free channels.
/// The pass fails if it holds them past the broker's consumer timeout (30 minutes by default).
///
/// The outcome is [`Failed`](super::ReplayReason::Failed) unless the broker took every ack.
///
/// Replay is at least once. A crash between confirm and ack leaves a message in both queues with
/// the same id, which an idempotent consumer deduplicates.
#[must_use = "a replay does nothing until it is awaited or started"]
pub struct ReplayBuilder {
    client: Client,
    queue: String,
    from: Option<String>,
    /// `None` discards.
    into: Option<String>,
    limit: Option<u64>,
    deadline: Option<Duration>,
    filter: Option<Filter>,
    keep_attempts: bool,
    dry_run: bool,
    allow_requeue: bool,
}

impl Client {
    /// Creates a builder that replays `{queue}.dlq` into `queue`.
    pub fn replay(&self, queue: impl Into<String>) -> ReplayBuilder {
        let queue = queue.into();
        ReplayBuilder {
            client: self.clone(),
            into: Some(queue.clone()),
            queue,
            from: None,
            limit: None,
            deadline: None,
            filter: None,
            keep_attempts: false,
            dry_run: false,
            allow_requeue: false,
        }
    }
}

impl ReplayBuilder {
    /// Reads from `{queue}.parked`, which holds undecodable messages.
    pub fn parked(mut self) -> Self {
        self.from = Some(parking_queue(&self.queue));
        self
    }

    /// Sets the source queue.
    pub fn out_of(mut self, queue: impl Into<String>) -> Self {
        self.from = Some(queue.into());
        self
    }

    /// Sets the target queue. Defaults to the queue in which the messages failed.
    pub fn into_queue(mut self, queue: impl Into<String>) -> Self {
        self.into = Some(queue.into());
        self
    }

    /// Permanently deletes the messages, which the outcome counts as moved. The filter, limit,
    /// deadline and dry run still apply. Skipped messages always stay in the queue.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// # let mq = acemq::connect("memory://discard-example").await?;
    /// # mq.declare_queue(&acemq::Queue::new("orders.new").dead_letters()).await?;
    /// # mq.send_to_queue("orders.new.dlq", "a test order").id("o-1").await?;
    /// let outcome = mq.replay("orders.new").filter(|message| message.id() == "o-1").discard().await?;
    /// assert_eq!(outcome.moved, 1);
    /// # mq.close().await
    /// # }
    /// ```
    pub fn discard(mut self) -> Self {
        self.into = None;
        self
    }

    /// Sets the maximum number of messages to move (minimum 1). Defaults to all.
    pub fn limit(mut self, messages: u64) -> Self {
        self.limit = Some(messages);
        self
    }

    /// Sets a time limit, after which only pending confirms are awaited. No limit by default.
    pub fn deadline(mut self, after: Duration) -> Self {
        self.deadline = Some(after);
        self
    }

    /// Moves only messages that match the predicate. It runs on the reading task, so keep it fast.
    /// A panic fails the replay without losing messages.
    ///
    /// Up to 256 messages after the last moved one may be requeued and marked as redelivered.
    pub fn filter(
        mut self,
        wanted: impl Fn(&QueuedMessage) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.filter = Some(Box::new(wanted));
        self
    }

    /// Preserves the attempt number and failure reason. A message that exhausted its attempts gets
    /// one more.
    pub fn keep_attempts(mut self) -> Self {
        self.keep_attempts = true;
        self
    }

    /// Counts the messages that would be moved. With a filter this reads them like a
    /// [`Peek`](super::Peek); without one the queue is untouched.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    /// Requeues skipped messages if they cannot be republished: see
    /// [`Peek::allow_requeue`](super::Peek::allow_requeue).
    pub fn allow_requeue(mut self) -> Self {
        self.allow_requeue = true;
        self
    }

    /// Starts the replay in the background. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if source and target are the same, a queue name is empty or the limit
    /// is 0. [`ErrorKind::Closed`] if the client is closed. Later failures, including a missing
    /// queue, are reported in the [`ReplayOutcome`].
    pub fn start(self) -> Result<Replay> {
        let from = self.from.unwrap_or_else(|| dead_letter_queue(&self.queue));
        let into = self.into;
        let refuse = |kind, why: &str| {
            let text = match &into {
                Some(into) => format!("replay from {from:?} to {into:?}: {why}"),
                None => format!("discard from {from:?}: {why}"),
            };
            Err(Error::new(kind, text).with_queue(&*from))
        };
        if from.is_empty() || into.as_deref() == Some("") {
            return refuse(ErrorKind::Config, "a queue has no name");
        }
        if into.as_ref() == Some(&from) {
            return refuse(ErrorKind::Config, "a replay cannot target the queue it reads from");
        }
        if self.limit == Some(0) {
            return refuse(ErrorKind::Config, "the limit must be at least 1");
        }
        if self.client.is_closed() {
            return refuse(ErrorKind::Closed, "the client is closed");
        }
        let settings = Settings {
            from: Arc::from(from),
            into,
            limit: self.limit.unwrap_or(u64::MAX),
            deadline: self.deadline,
            filter: self.filter,
            keep_attempts: self.keep_attempts,
            dry_run: self.dry_run,
            allow_requeue: self.allow_requeue,
        };
        Ok(Replay::start(self.client, settings))
    }
}

/// Runs the replay to completion. Dropping the future is like dropping a [`Replay`].
impl IntoFuture for ReplayBuilder {
    type Output = Result<ReplayOutcome>;
    type IntoFuture = BoxFuture<'static, Result<ReplayOutcome>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.start()?.outcome().await) })
    }
}

impl fmt::Debug for ReplayBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplayBuilder")
            .field("queue", &self.queue)
            .field("from", &self.from)
            .field("into", &self.into)
            .field("limit", &self.limit)
            .field("deadline", &self.deadline)
            .field("keep_attempts", &self.keep_attempts)
            .field("dry_run", &self.dry_run)
            .finish_non_exhaustive()
    }
}
