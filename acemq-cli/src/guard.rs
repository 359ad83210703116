//! Giving the library's readers the command's flags and its management API.
//!
//! The library refuses a read that could lose or reorder messages: see [`Peek`]. This adds what only
//! a process needs, because it may be killed or run beside another one.

use std::{cell::RefCell, collections::HashMap};

use acemq::{
    Client, ErrorKind, QueueInfo,
    management::{Management, QueueDetails},
    replay::{Peek, PeekHazard, ReplayBuilder},
    topology::{QueueFacts, names::home_of},
};
use tokio::sync::OnceCell;

use crate::{
    connect::BrokerArguments,
    context::Context,
    exit::Exit,
    failure::{Failure, Result},
    management::ManagementArguments,
    output::counted,
};

/// A killed command costs the messages in flight one delivery, so a lower limit needs `--force`.
const LOWEST_SAFE_LIMIT: i64 = 10;

/// Prepares the reads of one command.
pub(crate) struct Guard<'a> {
    mq: &'a Client,
    broker: &'a BrokerArguments,
    management_arguments: &'a ManagementArguments,
    /// Whether the user accepts the loss.
    force: bool,
    /// Whether the user accepts that messages are reordered.
    allow_reorder: bool,
    context: &'a Context,
    /// Connected on first use.
    management: OnceCell<Result<Management>>,
    totals: OnceCell<HashMap<String, QueueDetails>>,
    /// Cached, because RabbitMQ 3 logs each probe as an error.
    probed: RefCell<HashMap<String, Option<PeekHazard>>>,
}

impl<'a> Guard<'a> {
    pub(crate) fn new(
        mq: &'a Client,
        broker: &'a BrokerArguments,
        management_arguments: &'a ManagementArguments,
        force: bool,
        context: &'a Context,
    ) -> Self {
        Self {
            mq,
            broker,
            management_arguments,
            force,
            allow_reorder: false,
            context,
            management: OnceCell::new(),
            totals: OnceCell::new(),
            probed: RefCell::default(),
        }
    }

    pub(crate) fn allow_reorder(self, allow_reorder: bool) -> Self {
        Self { allow_reorder, ..self }
    }

    /// Whether the queue's order must not change. A quorum work queue with unknown arguments counts.
    pub(crate) async fn must_keep_order(&self, queue: &str) -> Result<bool> {
        if self.allow_reorder || home_of(queue).is_some() {
            return Ok(false);
        }
        // AMQP comes first, because the wait for an unreachable management API takes seconds.
        let mut facts = self.mq.peek(queue).facts().await?;
        if facts.is_single_active().is_none() {
            facts = self.plain_peek(queue).await.facts().await?;
        }
        match facts.is_single_active() {
            Some(is_ordered) => Ok(is_ordered),
            None => Ok(matches!(
                self.probe(queue).await?,
                Some(PeekHazard::Quorum | PeekHazard::UnknownType)
            )),
        }
    }

    /// The risk of reading a queue, as far as AMQP reveals it.
    pub(crate) async fn probe(&self, queue: &str) -> Result<Option<PeekHazard>> {
        if let Some(hazard) = self.probed.borrow().get(queue) {
            return Ok(*hazard);
        }
        let hazard = self.mq.peek(queue).hazard().await?;
        self.probed.borrow_mut().insert(queue.to_owned(), hazard);
        Ok(hazard)
    }

    /// Fails if another reader may hold messages of the queue. The library checks for consumers
    /// too, but only the management API reveals messages that are held without one.
    pub(crate) async fn check_no_other_reader(&self, queue: &QueueInfo) -> Result {
        let totals = self.totals(&queue.name).await;
        // The count of a quorum queue lags, so it may still include an earlier command's messages.
        let current = totals.filter(|totals| totals.kind == "classic" || queue.consumers > 0);
        let holds = match current.and_then(|totals| totals.messages_unacknowledged) {
            Some(held @ 1..) => format!("holds {} of", counted(held, "message")),
            _ if queue.consumers > 0 => "is consuming".to_owned(),
            _ => return Ok(()),
        };
        let text = format!("cannot read all messages: another reader {holds} \"{}\"", queue.name);
        Err(Failure::new(Exit::Failed, text).help(
            "try again when it has finished; `rabbitmqctl list_consumers` shows the consumers",
        ))
    }

    /// A queue's message counts as of the first call, if the management API reports them.
    pub(crate) async fn totals(&self, queue: &str) -> Option<&QueueDetails> {
        let all = self.totals.get_or_init(async || {
            let Ok(management) = self.management().await else { return HashMap::new() };
            let queues = management.queue_totals().await.unwrap_or_default();
            queues.into_iter().map(|queue| (queue.name.clone(), queue)).collect()
        });
        all.await.get(queue)
    }

    /// Prepares a peek with the costs that the user has accepted.
    pub(crate) async fn peek(&self, queue: &str) -> Result<Peek> {
        self.check_delivery_limit(queue).await?;
        let peek = self.plain_peek(queue).await;
        let peek = if self.force { peek.allow_requeue() } else { peek };
        Ok(if self.allow_reorder { peek.allow_reorder() } else { peek })
    }

    async fn plain_peek(&self, queue: &str) -> Peek {
        match self.management().await {
            Ok(management) => self.mq.peek(queue).with_management(management),
            Err(_) => self.mq.peek(queue),
        }
    }

    /// Like [`peek`](Self::peek), for a replay or discard of selected messages.
    pub(crate) async fn replay(&self, from: &str, replay: ReplayBuilder) -> Result<ReplayBuilder> {
        self.check_delivery_limit(from).await?;
        Ok(self.replay_all(from, replay).await)
    }

    /// The same for one that skips no message.
    pub(crate) async fn replay_all(&self, from: &str, replay: ReplayBuilder) -> ReplayBuilder {
        let replay = match self.management().await {
            Ok(management) => replay.out_of(from).with_management(management),
            Err(_) => replay.out_of(from),
        };
        let replay = if self.force { replay.allow_requeue() } else { replay };
        if self.allow_reorder { replay.allow_reorder() } else { replay }
    }

    /// Whether the queue can be read without --force and --allow-reorder.
    pub(crate) async fn is_safe_to_read(&self, queue: &str) -> Result<bool> {
        match self.plain_peek(queue).await.check().await {
            Err(error) if error.kind() == ErrorKind::Config => Ok(false),
            Err(error) => Err(error.into()),
            Ok(_) => Ok(!self.has_low_delivery_limit(queue).await?),
        }
    }

    async fn check_delivery_limit(&self, queue: &str) -> Result {
        if self.force || !self.has_low_delivery_limit(queue).await? {
            return Ok(());
        }
        let text = format!(
            "\"{queue}\" was not read: its delivery limit is below {LOWEST_SAFE_LIMIT}, and a killed \
             command costs its messages one delivery"
        );
        Err(Failure::usage(text).help("--force reads it anyway"))
    }

    /// Only for a quorum dead-letter queue, whose messages no completed read requeues.
    async fn has_low_delivery_limit(&self, queue: &str) -> Result<bool> {
        if home_of(queue).is_none() || self.probe(queue).await? != Some(PeekHazard::Quorum) {
            return Ok(false);
        }
        let limit = self.plain_peek(queue).await.facts().await?.delivery_limit();
        Ok(limit.is_some_and(|limit| limit < LOWEST_SAFE_LIMIT))
    }

    pub(crate) async fn management(&self) -> &Result<Management> {
        self.management
            .get_or_init(|| self.management_arguments.reach(self.broker, self.mq, self.context))
            .await
    }
}

pub(crate) fn has_single_active_consumer(queue: &QueueDetails) -> bool {
    QueueFacts::reported(queue, "").is_single_active() == Some(true)
}
