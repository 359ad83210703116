//! The replay builder.

use std::{collections::HashMap, fmt, fs::File, future::IntoFuture, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    handle::Replay,
    outcome::ReplayOutcome,
    queued::QueuedMessage,
    safety::Safety,
    settings::{Filter, Observer, Settings},
};
#[cfg(feature = "_management")]
use crate::management::Management;
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    rate_limit::RateLimit,
    topology::{dead_letter_queue, holds_failures, parking_queue},
    util::{BoxFuture, sync::Mutex},
};

/// Configures a replay. Created by [`Client::replay`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::{Queue, replay::ReplayReason};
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
/// is not moved twice. It publishes them in delivery order, each directly to the
/// [queue in which it failed](QueuedMessage::replay_target), and acknowledges
/// each original once its copy is confirmed and routed. The copy has attempt 1, no failure reason,
/// and the headers `acemq-replayed-from`, `acemq-replayed-at` and `acemq-replay-count`.
///
/// Messages that the filter skips stay in the queue, as with a [`Peek`](super::Peek), so a replay
/// refuses the same source queues. They are held
/// on about one channel per 1,024 messages, and on at most half of the connection's free channels.
/// The pass fails if it holds them past the broker's consumer timeout (30 minutes by default).
/// A replay or peek keeps about 16 MiB of bodies in memory, or up to 256 bodies if large ones suddenly
/// follow small ones.
///
/// The outcome is [`Failed`](super::ReplayReason::Failed) unless the broker took every ack. It
/// is also `Failed` if the replay is [incomplete](super::Peek#completeness).
///
/// Replay is at least once. A crash between confirm and ack leaves a message in both queues with
/// the same id, which an idempotent consumer deduplicates.
///
/// A copy keeps its age, so a message that is older than the policy's
/// [`give_up_after`](crate::RetryPolicy::give_up_after) gets only one attempt. A RabbitMQ shovel, unlike
/// a replay, would keep the attempt number too. If the queue in which a message failed no longer exists,
/// the replay fails, so choose another with [`into_queue`](Self::into_queue).
#[must_use = "a replay does nothing until it is awaited or started"]
pub struct ReplayBuilder {
    client: Client,
    queue: String,
    from: Option<String>,
    /// `None` discards.
    into: Option<String>,
    redirects: bool,
    save_to: Option<File>,
    requires_complete: bool,
    limit: Option<u64>,
    deadline: Option<Duration>,
    filter: Option<Filter>,
    /// How many messages to take, by fingerprint.
    only: Option<HashMap<String, u64>>,
    on_moved: Option<Observer>,
    rate_limits: Vec<RateLimit>,
    body: Option<(Bytes, Option<String>)>,
    keep_attempts: bool,
    dry_run: bool,
    safety: Safety,
}

impl Client {
    /// Creates a builder that replays `{queue}.dlq` into `queue`.
    pub fn replay(&self, queue: impl Into<String>) -> ReplayBuilder {
        let queue = queue.into();
        ReplayBuilder {
            client: self.clone(),
            into: Some(queue.clone()),
            redirects: false,
            save_to: None,
            requires_complete: false,
            queue,
            from: None,
            limit: None,
            deadline: None,
            filter: None,
            only: None,
            on_moved: None,
            rate_limits: Vec::new(),
            body: None,
            keep_attempts: false,
            dry_run: false,
            safety: Safety::default(),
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

    /// Replays every message to this queue, instead of the one in which it failed.
    pub fn into_queue(mut self, queue: impl Into<String>) -> Self {
        self.into = Some(queue.into());
        self.redirects = true;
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

    /// Makes a [`discard`](Self::discard) reversible. Each message is written to `file` as a line in
    /// the export format, which [`Client::import`] takes, and is deleted only once that line is on
    /// disk. If writing fails or takes over a minute, the discard fails with [`ErrorKind::Store`].
    ///
    /// `file` must be a regular file that is empty or open for appending. Sync its directory if you
    /// have just created it. A dry run writes nothing.
    pub fn save_to(mut self, file: File) -> Self {
        self.save_to = Some(file);
        self
    }

    /// Fails if the replay is [incomplete](super::Peek#completeness), whatever the source queue's
    /// name. By default this applies only to a `.dlq` or `.parked` queue.
    pub fn require_complete(mut self) -> Self {
        self.requires_complete = true;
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

    /// Moves only the messages with these [fingerprints](QueuedMessage::fingerprint), which must
    /// also match the filter. Each fingerprint takes at most one message, so repeat it to take exact
    /// duplicates too.
    ///
    /// The replay ends with [`Limit`](super::ReplayReason::Limit) once it has moved them all, and
    /// with [`Drained`](super::ReplayReason::Drained) if some are no longer in the queue.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// # let mq = acemq::connect("memory://only-example").await?;
    /// # mq.declare_queue(&acemq::Queue::new("orders").dead_letters()).await?;
    /// # mq.send_to_queue("orders.dlq", "o-1").await?;
    /// let seen = mq.peek("orders.dlq").messages().await?;
    /// let replay = || mq.replay("orders").only([seen[0].fingerprint()]);
    /// assert_eq!(replay().replace_body(r#""o-2""#, None).await?.moved, 1);
    /// assert_eq!(replay().await?.moved, 0);
    /// # mq.close().await
    /// # }
    /// ```
    pub fn only(mut self, fingerprints: impl IntoIterator<Item = String>) -> Self {
        let counts = self.only.insert(HashMap::new());
        for fingerprint in fingerprints {
            *counts.entry(fingerprint).or_default() += 1;
        }
        self
    }

    /// Calls `moved` with each original that the outcome counts as moved. In a replay, its copy is
    /// confirmed by then. It runs on the reading task, so keep it fast. A panic is ignored.
    pub fn on_moved(mut self, moved: impl Fn(&QueuedMessage) + Send + Sync + 'static) -> Self {
        self.on_moved = Some(Box::new(moved));
        self
    }

    /// Spaces the replayed messages evenly. No limit by default. Skipped messages, discards and dry
    /// runs are not slowed. If the store of a [shared](RateLimit::shared) limit fails, so does the replay.
    /// A replay that is given two limits does not start.
    pub fn rate_limit(mut self, limit: RateLimit) -> Self {
        self.rate_limits.push(limit);
        self
    }

    /// Replays one message with another body, which must not be compressed. The original body is
    /// not kept. `None` keeps the content type. The id and the other metadata are kept, except for
    /// labels of compression.
    ///
    /// Select the message with [`only`](Self::only), or with a [`limit`](Self::limit) of 1.
    pub fn replace_body(mut self, body: impl Into<Bytes>, content_type: Option<&str>) -> Self {
        self.body = Some((body.into(), content_type.map(str::to_owned)));
        self
    }

    /// Preserves the attempt number and failure reason. A message that exhausted its attempts gets
    /// one more. A message that moves from a delay queue to its own queue only stops waiting, and is
    /// not marked as replayed.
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

    /// Accepts that reading the source queue may lose messages: see
    /// [`Peek::allow_requeue`](super::Peek::allow_requeue).
    pub fn allow_requeue(mut self) -> Self {
        self.safety.allow_requeue = true;
        self
    }

    /// Replays to an [ordered](crate::Subscribe::ordered) queue or a partition. A replayed message is
    /// then handled after the later messages with its ordering key. By default such a replay, and its
    /// dry run, fail with [`ErrorKind::Config`].
    ///
    /// A target counts as ordered if it has a single active consumer. Before RabbitMQ 4, during an alarm
    /// or at a connection limit, seeing that takes the configure permission and an ASCII name, or the
    /// management API. Without them, the replay fails at the first message that has an ordering key.
    ///
    /// For the source queue, this is [`Peek::allow_reorder`](super::Peek::allow_reorder).
    pub fn allow_reorder(mut self) -> Self {
        self.safety.allow_reorder = true;
        self
    }

    /// Checks the queues with the management API too: see
    /// [`Peek::with_management`](super::Peek::with_management).
    #[cfg(feature = "_management")]
    pub fn with_management(mut self, management: &Management) -> Self {
        self.safety.management = Some(management.clone());
        self
    }

    /// Starts the replay in the background. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if source and target are the same, a queue name is empty, the limit or
    /// rate is 0, `only` is empty, a replacement body is not for the replay of one message, or
    /// `save_to` is not for a discard.
    /// [`ErrorKind::Closed`] if the client is closed. Later failures, including a missing queue,
    /// are reported in the [`ReplayOutcome`].
    pub fn start(self) -> Result<Replay> {
        let from = self.from.unwrap_or_else(|| dead_letter_queue(&self.queue));
        let into = self.into;
        let refuse = |kind, why: &str| {
            let text = match &into {
                Some(into) => format!("cannot replay from {from:?} to {into:?}: {why}"),
                None => format!("cannot discard from {from:?}: {why}"),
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
        let chosen = self.only.as_ref().map_or(u64::MAX, |only| only.values().sum());
        let limit = self.limit.unwrap_or(u64::MAX).min(chosen);
        if limit == 0 {
            return refuse(ErrorKind::Config, "`only` needs at least one fingerprint");
        }
        if self.rate_limits.len() > 1 {
            return refuse(ErrorKind::Config, "`rate_limit` is set twice; keep the stricter limit");
        }
        if self.rate_limits.iter().any(|rate| !rate.is_valid()) {
            return refuse(ErrorKind::Config, "the rate limit must be greater than 0");
        }
        if self.body.is_some() && (limit > 1 || into.is_none()) {
            let why = "a replacement body needs a replay of one message; use `only` or `limit(1)`";
            return refuse(ErrorKind::Config, why);
        }
        if self.save_to.is_some() && into.is_some() {
            return refuse(ErrorKind::Config, "`save_to` needs `discard`");
        }
        if self.client.is_closed() {
            return refuse(ErrorKind::Closed, "the client is closed");
        }
        let settings = Settings {
            requires_complete: self.requires_complete || holds_failures(&from),
            from: Arc::from(from),
            redirects: self.redirects,
            save_to: self.save_to.map(Arc::new),
            rate_limit: self
                .rate_limits
                .into_iter()
                .next()
                .filter(|_| into.is_some() && !self.dry_run),
            into,
            limit,
            deadline: self.deadline,
            filter: match self.only {
                Some(only) => Some(restrict(self.filter, only)),
                None => self.filter,
            },
            on_moved: self.on_moved,
            body: self.body,
            keep_attempts: self.keep_attempts,
            dry_run: self.dry_run,
            safety: self.safety,
        };
        Ok(Replay::start(self.client, settings))
    }
}

/// Narrows `filter` to the messages in `only`, and counts each match off.
fn restrict(filter: Option<Filter>, only: HashMap<String, u64>) -> Filter {
    let only = Mutex::new(only);
    Box::new(move |message| {
        filter.as_ref().is_none_or(|filter| filter(message))
            && match only.lock().get_mut(&message.fingerprint()) {
                Some(left @ 1..) => {
                    *left -= 1;
                    true
                }
                _ => false,
            }
    })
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
