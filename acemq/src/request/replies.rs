//! Declares, consumes and recovers the reply queue.
//!
//! The queue is exclusive to the consuming connection, so a crashed requester leaves nothing
//! behind. It is redeclared under the same name, so that replies in transit still arrive. It gets a
//! new name only if the broker still holds it for the old connection.
//!
//! With direct reply-to there is no queue. Replies arrive on the publishing channel, and only for
//! requests that were published on it.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use tracing::Instrument as _;

use super::{RequesterCounters, pending::PendingRequests};
use crate::{
    connection::{Client, ResubscribeBackoff},
    envelope::{Headers, KnownHeader},
    error::{Error, ErrorKind, Result},
    runtime::{Component, ComponentKind, Condition, Lifecycle, Report},
    transport::{
        ConsumeChannel, ConsumeEvent, DIRECT_REPLY_TO, Delivery, Link, QueueSpec, ReplyStream,
        Settler, Subscription,
    },
    util::{BoxFuture, counted, sync::Mutex},
};

/// Replies are acknowledged on arrival.
const PREFETCH: u16 = 100;

/// The reply address.
#[derive(Clone, Debug)]
pub(super) enum Address {
    /// The queue is being consumed. `losses` counts its predecessors, which may have taken replies
    /// with them.
    Queue {
        name: Arc<str>,
        losses: u64,
        /// Closes before the reading task notices the loss.
        channel: Arc<dyn Settler>,
    },
    /// Recovering.
    Lost {
        reason: String,
    },
    Closed,
}

pub(super) struct Replies {
    pub(super) client: Client,
    pub(super) timeout: Duration,
    pub(super) pending: Arc<PendingRequests>,
    pub(super) counters: Counters,
    /// Whether direct reply-to is used.
    pub(super) direct: bool,
    /// Whether requests carry their deadline.
    pub(super) sends_deadlines: bool,
    address: watch::Sender<Address>,
    name: Mutex<Arc<str>>,
    losses: AtomicU64,
    pub(super) lifecycle: Lifecycle,
}

/// The subscription that yields replies.
pub(super) enum ReplySource {
    Queue(Box<dyn ConsumeChannel>),
    Direct(Box<dyn ReplyStream>),
}

impl ReplySource {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<ConsumeEvent> {
        match self {
            Self::Queue(channel) => channel.poll_next(context),
            Self::Direct(replies) => replies.poll_next(context),
        }
    }

    fn settler(&self) -> Arc<dyn Settler> {
        match self {
            Self::Queue(channel) => channel.settler(),
            Self::Direct(replies) => replies.settler(),
        }
    }

    async fn close(self) {
        match self {
            // No request is pending, so a lost ack has no effect.
            Self::Queue(channel) => drop(channel.close().await),
            Self::Direct(replies) => drop(replies),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) answered: AtomicU64,
    pub(super) timed_out: AtomicU64,
    pub(super) failed: AtomicU64,
    unmatched: AtomicU64,
}

impl Replies {
    pub(super) fn new(client: Client, timeout: Duration, direct: bool) -> Result<Self> {
        if timeout.is_zero() {
            return Err(Error::new(
                ErrorKind::Config,
                "cannot start a requester: the timeout must be greater than zero",
            ));
        }
        let lost = Address::Lost { reason: "not yet subscribed".to_owned() };
        Ok(Self {
            client,
            timeout,
            pending: Arc::default(),
            counters: Counters::default(),
            address: watch::Sender::new(lost),
            name: Mutex::new(if direct { DIRECT_REPLY_TO.into() } else { new_name() }),
            direct,
            sends_deadlines: false,
            losses: AtomicU64::new(0),
            lifecycle: Lifecycle::default(),
        })
    }

    /// Spawns the task that reads replies.
    pub(super) fn start(self: &Arc<Self>, source: ReplySource) {
        let replies = Arc::clone(self);
        let ended = Arc::clone(self);
        // After the deadline, the reply queue is deleted with its connection.
        let task = async move { replies.lifecycle.until_deadline(replies.run(source)).await };
        self.lifecycle.spawn(task, move || {
            ended.pending.close();
            ended.address.send_replace(Address::Closed);
        });
    }

    pub(super) fn queue(&self) -> Arc<str> {
        Arc::clone(&self.name.lock())
    }

    pub(super) fn read_counters(&self) -> RequesterCounters {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        RequesterCounters {
            answered: read(&self.counters.answered),
            timed_out: read(&self.counters.timed_out),
            failed: read(&self.counters.failed),
            unmatched: read(&self.counters.unmatched),
            in_flight: self.pending.len() as u64,
        }
    }

    pub(super) fn losses(&self) -> u64 {
        self.losses.load(Ordering::Relaxed)
    }

    /// Waits for a usable reply address, and returns it with the number of losses. `None` once the
    /// requester is closed.
    pub(super) async fn address(&self) -> Option<(Arc<str>, u64)> {
        let mut address = self.address.subscribe();
        let is_known = |address: &Address| match address {
            Address::Queue { channel, .. } => channel.is_open(),
            Address::Lost { .. } => false,
            Address::Closed => true,
        };
        match address.wait_for(is_known).await.as_deref() {
            Ok(Address::Queue { name, losses, .. }) => Some((Arc::clone(name), *losses)),
            _ => None,
        }
    }

    pub(super) fn unavailable_reason(&self) -> Option<String> {
        match &*self.address.borrow() {
            Address::Lost { reason } => Some(reason.clone()),
            Address::Queue { .. } | Address::Closed => None,
        }
    }

    pub(super) fn closed(&self, what: &str) -> Error {
        let who = if self.client.is_closed() { "client" } else { "requester" };
        Error::new(ErrorKind::Closed, format!("cannot {what}: the {who} is closed"))
    }

    /// Declares the reply queue and subscribes, or starts direct reply-to.
    pub(super) async fn subscribe(self: &Arc<Self>) -> Result<ReplySource> {
        let source = if self.direct {
            let link = self.client.publishing_link().await?;
            ReplySource::Direct(link.direct_replies().await?)
        } else {
            ReplySource::Queue(self.subscribe_to_queue().await?)
        };
        let name = self.queue();
        let losses = self.losses();
        let channel = source.settler();
        self.set_address(Address::Queue { name, losses, channel });
        Ok(source)
    }

    /// The broker auto-deletes only a queue that has had a consumer. So once the declaration has
    /// begun, a task completes the subscription even if the caller is cancelled.
    async fn subscribe_to_queue(self: &Arc<Self>) -> Result<Box<dyn ConsumeChannel>> {
        let link = self.client.consuming_link().await?;
        let replies = Arc::clone(self);
        let task = async move { replies.declare_and_subscribe(&*link).await };
        tokio::spawn(task.in_current_span()).await.map_err(|cause| {
            Error::new(ErrorKind::Lost, format!("cannot subscribe to the reply queue: {cause}"))
        })?
    }

    async fn declare_and_subscribe(&self, link: &dyn Link) -> Result<Box<dyn ConsumeChannel>> {
        let mut name = self.queue();
        match declare(link, &name).await {
            Err(error) if matches!(error.kind(), ErrorKind::Conflict | ErrorKind::Refused) => {
                // The broker still holds the queue for the old connection, so replies to it are
                // lost.
                tracing::warn!(queue = %name, %error, "cannot declare the reply queue; using a new name");
                name = new_name();
                *self.name.lock() = Arc::clone(&name);
                self.pending.abandon();
                declare(link, &name).await?;
            }
            declared => declared?,
        }
        let subscription = Subscription {
            queue: (*name).to_owned(),
            prefetch: PREFETCH,
            exclusive: false,
            arguments: Headers::new(),
        };
        let subscribed = link.subscribe(subscription).await;
        // A recovering requester tries again, and its queue collects the replies meanwhile.
        let is_starting = self.losses() == 0;
        if subscribed.is_err()
            && is_starting
            && let Err(error) = link.delete_queue(&name).await
        {
            tracing::debug!(queue = %name, %error, "cannot delete the unused reply queue");
        }
        subscribed
    }

    async fn run(self: &Arc<Self>, first: ReplySource) {
        let mut next = Some(first);
        loop {
            let mut source = match next.take() {
                Some(source) => source,
                None => tokio::select! {
                    () = self.lifecycle.closing.cancelled() => return,
                    source = self.resubscribe() => source,
                },
            };
            let reason = tokio::select! {
                biased;
                () = self.lifecycle.closing.cancelled() => return source.close().await,
                reason = self.read(&mut source) => reason,
            };
            drop(source);
            tracing::warn!(queue = %self.queue(), %reason, "the requester lost its reply queue");
            self.losses.fetch_add(1, Ordering::Relaxed);
            self.set_address(Address::Lost { reason });
            if self.direct {
                self.pending.abandon();
            }
        }
    }

    async fn resubscribe(self: &Arc<Self>) -> ReplySource {
        let _recovering = self.client.recovering();
        let mut backoff = match self.direct {
            true => ResubscribeBackoff::for_direct_replies(&self.client),
            false => ResubscribeBackoff::new(&self.client),
        };
        loop {
            match self.subscribe().await {
                Ok(source) => {
                    tracing::info!(queue = %self.queue(), "reply queue recovered");
                    return source;
                }
                Err(error) => {
                    tracing::warn!(queue = %self.queue(), %error, "reply queue recovery failed; retrying");
                    self.set_address(Address::Lost { reason: error.to_string() });
                }
            }
            backoff.pause().await;
        }
    }

    /// Dispatches replies until the subscription ends, and returns the reason.
    async fn read(&self, source: &mut ReplySource) -> String {
        let settler = source.settler();
        loop {
            match poll_fn(|context| source.poll_next(context)).await {
                ConsumeEvent::Delivery(reply) => {
                    let tag = reply.tag;
                    self.dispatch_reply(reply);
                    settler.ack(tag);
                }
                ConsumeEvent::Ended(end) => return end.to_string(),
            }
        }
    }

    fn dispatch_reply(&self, reply: Delivery) {
        let header = reply.properties.headers.text(KnownHeader::Correlation);
        // Plain responders set only the property, and the other AceMQ libraries only the header.
        let property = reply.properties.correlation_id().filter(|id| self.pending.contains(id));
        let correlation_id = property.map(Into::into).or(header).unwrap_or_default();
        if !self.pending.answer(&correlation_id, reply) {
            self.counters.unmatched.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(
                correlation_id = &*correlation_id,
                "discarding a reply that matches no pending request"
            );
        }
    }

    /// `Closed` is final.
    fn set_address(&self, new: Address) {
        self.address.send_if_modified(|address| {
            let open = !matches!(address, Address::Closed);
            if open {
                *address = new;
            }
            open
        });
    }
}

impl Component for Replies {
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.pending.close();
            self.lifecycle.shutdown(deadline).await;
            Ok(())
        })
    }

    fn report(&self) -> Option<Report> {
        if self.lifecycle.is_closing() {
            return None;
        }
        let condition = match &*self.address.borrow() {
            Address::Queue { .. } => Condition::Up(None),
            Address::Lost { reason } => Condition::Degraded(format!(
                "the reply queue is unavailable and requests are waiting: {reason}"
            )),
            Address::Closed => Condition::Exited,
        };
        Some(Report::new(ComponentKind::Requester, &self.queue(), condition))
    }

    fn in_flight(&self) -> Option<String> {
        let pending = self.pending.len();
        (pending > 0).then(|| counted(pending, "request"))
    }
}

fn new_name() -> Arc<str> {
    format!("acemq-reply-{}", uuid::Uuid::new_v4()).into()
}

async fn declare(link: &dyn Link, name: &str) -> Result<()> {
    let queue = QueueSpec {
        name: name.to_owned(),
        durable: false,
        exclusive: true,
        auto_delete: true,
        arguments: Headers::new(),
    };
    link.declare_queue(&queue).await.map(|_| ())
}
