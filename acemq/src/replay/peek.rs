//! Reading a queue without removing its messages.

use std::{collections::HashMap, fmt, sync::Arc};

use tokio::sync::mpsc;

use super::{
    handle::spawn_peek,
    hazard::PeekHazard,
    pull::inspect,
    queued::QueuedMessage,
    safety::{Access, Safety},
    settings::Settings,
};
#[cfg(feature = "_management")]
use crate::management::Management;
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    topology::QueueFacts,
    topology::holds_failures,
};

/// The default limit of [`Peek::messages`].
const LISTED: u64 = 100;
/// The most distinct reasons that are counted.
const REASONS: usize = 1_000;
/// How many messages the reading task may be ahead of the caller.
const READ_AHEAD: usize = 32;

/// Reads a queue without removing its messages. Created by [`Client::peek`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::{Queue, replay::BodyView};
///
/// let mq = acemq::connect("memory://peek-example").await?;
/// mq.declare_queue(&Queue::new("orders.new").dead_letters()).await?;
/// # mq.send_to_queue("orders.new.dlq", "o-1").await?;
///
/// for group in mq.peek("orders.new.dlq").reasons().await?.reasons {
///     println!("{:>6}  {}", group.count, group.reason.as_deref().unwrap_or("no reason"));
/// }
/// for message in mq.peek("orders.new.dlq").limit(10).messages().await? {
///     if let BodyView::Json(json) = message.view() {
///         println!("{} attempt {}: {json}", message.id(), message.envelope().attempt());
///     }
/// }
/// # assert_eq!(mq.inspect_queue("orders.new.dlq").await?.map(|queue| queue.messages), Some(1));
/// # mq.close().await
/// # }
/// ```
///
/// AMQP cannot browse a queue, so a peek consumes messages and returns them, also when its future is
/// dropped. They keep their attempts, due time, order and end. How they return depends on the queue:
///
/// * **Classic queue:** they are requeued in place and marked as redelivered. A consumer with a
///   [`crash_limit`](crate::ConsumerBuilder::crash_limit) cannot tell that mark from one crash.
/// * **Quorum `.dlq` or `.parked`:** the whole queue is republished in order, so no delivery limit is
///   used up. Dead letters that arrive meanwhile, or have a higher priority, can end up ahead of older
///   ones. It needs write permission on the default exchange, restarts message TTLs, and drops
///   `user-id` and `CC`. A crash or a lost connection during the peek can duplicate a few hundred
///   messages, and the error of the latter says how many.
/// * **Quorum delay queue:** all its messages are requeued in place, whatever the limit. The peek fails
///   if there are more than 65,535, or another reader. On RabbitMQ 4.0 to 4.2, the 21st read returns
///   them to their queue, whose consumer delays them again until their due time.
///
/// # Refused queues
///
/// If a read could change what becomes of a message, it fails with [`ErrorKind::Config`] before it
/// touches one:
///
/// | Queue | A read could | To read it anyway |
/// |---|---|---|
/// | any other quorum queue | use up the delivery limit, and reorder it | [`allow_requeue`](Self::allow_requeue) |
/// | auto-delete queue | delete it | [`allow_requeue`](Self::allow_requeue) |
/// | queue with a single active consumer | reorder it | [`allow_reorder`](Self::allow_reorder) |
/// | classic work queue with consumers and a backlog | let later messages overtake | [`allow_reorder`](Self::allow_reorder) |
/// | delay queue with a `delayed-retry-type` | make its retries late | |
/// | stream | | use a stream consumer |
///
/// Before RabbitMQ 4, seeing a queue's arguments takes the configure permission, or else the management
/// API. Without them, a work queue is refused too. Only the management API shows a `delayed-retry-type`
/// that a policy sets.
///
/// # Completeness
///
/// A peek or replay of a `.dlq` or `.parked` queue reads each message exactly once, up to its limit,
/// or fails with [`ErrorKind::Incomplete`]. It fails before it reads anything if the queue has
/// another consumer. It fails at the end if messages expired or went to another reader, or if new
/// ones may have overtaken them by priority. AMQP does not reveal messages that a client holds
/// without a consumer, as after `basic.get`.
///
/// A peek at any other queue returns the messages that its consumers leave, unless you call
/// [`require_complete`](Self::require_complete).
#[must_use = "a peek reads nothing until a method such as `messages` is awaited"]
pub struct Peek {
    client: Client,
    queue: Arc<str>,
    limit: Option<u64>,
    safety: Safety,
    requires_complete: bool,
}

/// Message counts by failure reason. Returned by [`Peek::reasons`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReasonCounts {
    /// How many messages were ready in the queue.
    pub total: u64,
    /// How many messages were read.
    pub looked_at: u64,
    /// The reasons, the most frequent one first.
    pub reasons: Vec<ReasonCount>,
    /// Messages whose reason is not among the first 1,000 distinct reasons.
    pub others: u64,
}

/// The message count for one failure reason.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReasonCount {
    /// The [`QueuedMessage::reason`], if any.
    pub reason: Option<String>,
    /// How many messages have it.
    pub count: u64,
}

impl Client {
    /// Reads a queue, such as `orders.new.dlq`, without removing its messages.
    pub fn peek(&self, queue: impl Into<String>) -> Peek {
        Peek {
            client: self.clone(),
            queue: Arc::from(queue.into()),
            limit: None,
            safety: Safety::default(),
            requires_complete: false,
        }
    }
}

impl Peek {
    /// Sets how many messages to read from the head. Defaults to 100 for
    /// [`messages`](Self::messages), and otherwise to all that are ready at the start.
    pub fn limit(mut self, messages: u64) -> Self {
        self.limit = Some(messages);
        self
    }

    /// Accepts that the read may lose messages, which is [refused](Self#refused-queues) by default.
    ///
    /// An auto-delete queue without another consumer is then deleted. A quorum work queue counts the
    /// read as a delivery, and can change its order. A message that has used half of the queue's
    /// `x-delivery-limit`, or 10 deliveries, is republished to the tail. If this client cannot
    /// publish, for example as a read-only user, the messages of any quorum queue are only requeued.
    pub fn allow_requeue(mut self) -> Self {
        self.safety.allow_requeue = true;
        self
    }

    /// Accepts that the read may change the order in which consumers get the messages, which is
    /// [refused](Self#refused-queues) by default.
    pub fn allow_reorder(mut self) -> Self {
        self.safety.allow_reorder = true;
        self
    }

    /// Checks the queue with the management API too, which must be that of this client's broker and
    /// virtual host. It shows policies, and arguments that AMQP does not reveal.
    ///
    /// If the API fails, the read of a delay queue fails too. Other queues are checked without it.
    #[cfg(feature = "_management")]
    pub fn with_management(mut self, management: &Management) -> Self {
        self.safety.management = Some(management.clone());
        self
    }

    /// Fails if the peek is [incomplete](Self#completeness), whatever the queue's name. By default
    /// this applies only to a `.dlq` or `.parked` queue.
    pub fn require_complete(mut self) -> Self {
        self.requires_complete = true;
        self
    }

    /// Returns the first messages with their bodies, in queue order.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if the queue does not exist, [`ErrorKind::Refused`] if it is in
    /// exclusive use, [`ErrorKind::Config`] if it is [refused](Self#refused-queues),
    /// [`ErrorKind::Incomplete`], or a connection error.
    pub async fn messages(mut self) -> Result<Vec<QueuedMessage>> {
        self.limit.get_or_insert(LISTED);
        let mut messages = Vec::new();
        self.scan(|message| {
            messages.push(message);
            true
        })
        .await?;
        Ok(messages)
    }

    /// Counts messages by failure reason, without keeping their bodies.
    ///
    /// # Errors
    /// See [`messages`](Self::messages).
    pub async fn reasons(self) -> Result<ReasonCounts> {
        let mut counts: HashMap<String, u64> = HashMap::new();
        let mut looked_at = 0;
        let mut without = 0;
        let mut others = 0;
        let total = self
            .scan(|message| {
                looked_at += 1;
                match message.reason() {
                    None => without += 1,
                    Some(reason) => {
                        let is_full = counts.len() == REASONS;
                        match counts.get_mut(reason) {
                            Some(count) => *count += 1,
                            None if is_full => others += 1,
                            None => {
                                counts.insert(reason.to_owned(), 1);
                            }
                        }
                    }
                }
                true
            })
            .await?;
        let counts = counts.into_iter().map(|(reason, count)| (Some(reason), count));
        let mut reasons: Vec<_> = counts
            .chain((without > 0).then_some((None, without)))
            .map(|(reason, count)| ReasonCount { reason, count })
            .collect();
        reasons.sort_by(|a, b| b.count.cmp(&a.count).then_with(|| a.reason.cmp(&b.reason)));
        Ok(ReasonCounts { total, looked_at, reasons, others })
    }

    /// Finds a message by id, within the limit.
    ///
    /// # Errors
    /// See [`messages`](Self::messages).
    pub async fn find(self, id: &str) -> Result<Option<QueuedMessage>> {
        let mut found = None;
        self.scan(|message| {
            if message.id() == id {
                found = Some(message);
            }
            found.is_none()
        })
        .await?;
        Ok(found)
    }

    /// Identifies a queue whose messages cannot simply be requeued, without touching one. `None` is
    /// a classic queue that outlives its consumers.
    ///
    /// Before RabbitMQ 4, the broker logs the probes as channel errors, and detecting an auto-delete
    /// queue requires the configure permission.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// use acemq::{Queue, replay::PeekHazard};
    ///
    /// let mq = acemq::connect("memory://hazard-example").await?;
    /// mq.declare_queue(&Queue::new("orders.new").dead_letters()).await?;
    /// assert_eq!(mq.peek("orders.new").hazard().await?, Some(PeekHazard::Quorum));
    /// assert_eq!(mq.peek("orders.new.dlq").hazard().await?, None);
    /// # mq.close().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`messages`](Self::messages).
    pub async fn hazard(&self) -> Result<Option<PeekHazard>> {
        Ok(PeekHazard::of(&self.facts().await?))
    }

    /// The queue's `x-delivery-limit` argument. `None` if it has none, or if the broker does not reveal
    /// it. Policies and the broker's default do not count.
    ///
    /// # Errors
    /// As [`messages`](Self::messages).
    pub async fn delivery_limit(&self) -> Result<Option<u32>> {
        Ok(self.facts().await?.declared_delivery_limit())
    }

    /// The queue's type, arguments and policy, as far as they are known. For the CLI.
    ///
    /// # Errors
    /// As [`messages`](Self::messages).
    #[doc(hidden)]
    pub async fn facts(&self) -> Result<QueueFacts> {
        let link = self.client.consuming_link().await?;
        inspect(&*link, &self.queue, "inspect").await?;
        self.safety.facts(&*link, &self.queue).await
    }

    /// Fails as a read would if the queue is refused, and returns whether it is a delay queue. For
    /// the CLI.
    ///
    /// # Errors
    /// As [`messages`](Self::messages).
    #[doc(hidden)]
    pub async fn check(&self) -> Result<bool> {
        let link = self.client.consuming_link().await?;
        let queue = inspect(&*link, &self.queue, "read").await?;
        Ok(self.safety.check(&*link, &queue, Access::Peek).await?.is_delay_queue)
    }

    /// Calls `see` for each message in queue order until it returns `false`. Returns the number of
    /// messages ready at the start. Messages are not accumulated, so the queue can be any length.
    /// Keep `see` fast, because messages may stay unacknowledged until the scan ends.
    ///
    /// # Errors
    /// See [`messages`](Self::messages).
    pub async fn scan(self, mut see: impl FnMut(QueuedMessage) -> bool) -> Result<u64> {
        let settings = Settings {
            from: Arc::clone(&self.queue),
            limit: self.limit.unwrap_or(u64::MAX),
            dry_run: true,
            safety: self.safety,
            requires_complete: self.requires_complete || holds_failures(&self.queue),
            ..Settings::default()
        };
        let (viewer, mut messages) = mpsc::channel(READ_AHEAD);
        let pass = spawn_peek(self.client, settings, viewer);
        let mut wants_more = true;
        while wants_more && let Some(message) = messages.recv().await {
            wants_more = see(message);
        }
        drop(messages);
        let (total, read) = pass.await.map_err(|cause| {
            let text = format!("cannot read queue {:?}: the reading task ended", self.queue);
            Error::new(ErrorKind::Closed, text).with_source(cause)
        })?;
        match read {
            // The pass reads ahead, so it may have missed messages that the caller did not want.
            Err(error) if error.kind() == ErrorKind::Incomplete && !wants_more => Ok(total),
            read => read.map(|()| total),
        }
    }
}

impl fmt::Debug for Peek {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peek")
            .field("queue", &self.queue)
            .field("limit", &self.limit)
            .finish_non_exhaustive()
    }
}
