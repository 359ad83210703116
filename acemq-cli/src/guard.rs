//! Refusing reads that could lose, miss or reorder messages.
//!
//! An auto-delete queue is detected only with the configure permission or the management API. A
//! quorum work queue whose arguments cannot be read may be ordered, so it needs `--allow-reorder`
//! too. Reading the arguments takes the management API, or the configure permission and a short
//! ASCII name. The probes leave harmless errors in the broker's log: `invalid arg
//! 'x-stream-offset'` and `inequivalent arg`.

use std::{
    cell::RefCell,
    collections::{HashMap, HashSet},
};

use acemq::{
    Client, HeaderValue, QueueInfo,
    management::{Management, QueueDetails},
    replay::{Peek, PeekHazard, ReplayBuilder},
    topology::names::home_of,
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
const LOWEST_SAFE_LIMIT: u32 = 10;

pub(crate) const QUORUM_ORDER: &str = "each read can change the order of its messages";

/// Decides whether a queue's messages may be consumed and requeued.
pub(crate) struct Guard<'a> {
    mq: &'a Client,
    broker: &'a BrokerArguments,
    management_arguments: &'a ManagementArguments,
    /// Whether the user accepts the loss.
    force: bool,
    /// Whether the user accepts that an ordered queue is reordered.
    allow_reorder: bool,
    context: &'a Context,
    /// Connected on first use.
    management: OnceCell<Result<Management>>,
    totals: OnceCell<HashMap<String, QueueDetails>>,
    /// Cached, because the broker logs each probe as an error.
    probed: RefCell<HashMap<String, Option<PeekHazard>>>,
    warned: RefCell<HashSet<String>>,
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
            warned: RefCell::default(),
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
        let hazard = self.probe(queue).await?;
        if hazard == Some(PeekHazard::Stream) {
            return Ok(false);
        }
        if let Some(known) = self.mq.peek(queue).has_single_active_consumer().await? {
            return Ok(known);
        }
        Ok(match self.details(queue).await {
            Some(details) => has_single_active_consumer(&details),
            None => matches!(hazard, Some(PeekHazard::Quorum | PeekHazard::UnknownType)),
        })
    }

    pub(crate) async fn check_order(&self, queue: &str) -> Result {
        if self.must_keep_order(queue).await? { Err(order_refusal(queue)) } else { Ok(()) }
    }

    /// Warns once about a quorum queue that is about to be read.
    pub(crate) async fn warn_about_order(&self, queue: &str) -> Result {
        if self.probe(queue).await? == Some(PeekHazard::Quorum)
            && self.warned.borrow_mut().insert(queue.to_owned())
        {
            self.context.output.warn(format!("\"{queue}\" is a quorum queue: {QUORUM_ORDER}"));
        }
        Ok(())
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

    /// Prepares a peek, or fails if reading has a cost that the user has not accepted.
    pub(crate) async fn peek(&self, queue: &str) -> Result<Peek> {
        let peek = self.mq.peek(queue);
        Ok(if self.may_requeue(queue).await? { peek.allow_requeue() } else { peek })
    }

    /// Like [`peek`](Self::peek), for a replay or discard of selected messages.
    pub(crate) async fn replay(&self, from: &str, replay: ReplayBuilder) -> Result<ReplayBuilder> {
        let replay = replay.out_of(from);
        Ok(if self.may_requeue(from).await? { replay.allow_requeue() } else { replay })
    }

    /// Fails unless requeueing is harmless, accepted or unnecessary. Returns `false` for the last.
    async fn may_requeue(&self, queue: &str) -> Result<bool> {
        self.check_order(queue).await?;
        let may_requeue = match self.hazard(queue).await? {
            None => true,
            Some(hazard) if self.accepts(hazard) => true,
            Some(PeekHazard::Quorum) if self.can_republish(queue).await? => false,
            Some(hazard) => return Err(refusal(queue, hazard)),
        };
        self.warn_about_order(queue).await?;
        Ok(may_requeue)
    }

    /// Whether the queue can be read without --force.
    pub(crate) async fn is_safe_to_read(&self, queue: &str) -> Result<bool> {
        Ok(!self.must_keep_order(queue).await?
            && match self.hazard(queue).await? {
                None => true,
                Some(PeekHazard::Quorum) => self.can_republish(queue).await?,
                Some(_) => false,
            })
    }

    /// Whether a quorum queue is safe to read because the library republishes its messages.
    pub(crate) async fn can_republish(&self, queue: &str) -> Result<bool> {
        if home_of(queue).is_none() {
            return Ok(false);
        }
        let declared = self.mq.peek(queue).delivery_limit().await?;
        let details = self.details(queue).await;
        let policy =
            details.and_then(|details| details.effective_policy.get("delivery-limit")?.as_i64());
        let policy = policy.and_then(|limit| u32::try_from(limit).ok());
        Ok(declared.into_iter().chain(policy).all(|limit| limit >= LOWEST_SAFE_LIMIT))
    }

    pub(crate) fn accepts(&self, hazard: PeekHazard) -> bool {
        self.force && hazard != PeekHazard::Stream
    }

    /// The risk of reading a queue. The management API never overrules AMQP, because it may belong
    /// to another broker.
    pub(crate) async fn hazard(&self, queue: &str) -> Result<Option<PeekHazard>> {
        let hazard = self.probe(queue).await?;
        let is_in_doubt = match hazard {
            // AMQP reveals auto-delete only to a user who may configure the queue.
            None => self.management_arguments.is_named(),
            Some(PeekHazard::Quorum) => !self.force,
            Some(hazard) => hazard == PeekHazard::UnknownType,
        };
        if is_in_doubt && let Some(details) = self.details(queue).await {
            if details.auto_delete {
                return Ok(Some(PeekHazard::AutoDelete));
            }
            let agrees = hazard != Some(PeekHazard::Quorum) || details.kind == "quorum";
            if agrees && survives_reading(&details, &self.mq.broker_version().unwrap_or_default()) {
                return Ok(None);
            }
        }
        Ok(hazard)
    }

    pub(crate) async fn management(&self) -> &Result<Management> {
        self.management
            .get_or_init(|| self.management_arguments.reach(self.broker, self.mq, self.context))
            .await
    }

    async fn details(&self, queue: &str) -> Option<QueueDetails> {
        self.management().await.as_ref().ok()?.queue(queue).await.ok()?
    }
}

pub(crate) fn has_single_active_consumer(queue: &QueueDetails) -> bool {
    queue.arguments.get("x-single-active-consumer") == Some(&HeaderValue::Bool(true))
}

/// Whether a queue keeps its messages however often they are requeued.
fn survives_reading(queue: &QueueDetails, version: &str) -> bool {
    let limits =
        [queue.arguments.get("x-delivery-limit"), queue.effective_policy.get("delivery-limit")];
    let limits: Vec<_> = limits.into_iter().flatten().map(|limit| limit.as_i64()).collect();
    match queue.kind.as_str() {
        "classic" => !queue.auto_delete,
        // The policy is reported only with the first statistics.
        "quorum" if queue.messages_ready.is_none() => false,
        "quorum" if version.starts_with("3.") => {
            limits.iter().all(|limit| *limit >= Some(i32::MAX.into()))
        }
        "quorum" => {
            !limits.is_empty()
                && limits
                    .iter()
                    .all(|limit| limit.is_some_and(|limit| limit == -1 || limit >= i32::MAX.into()))
        }
        _ => false,
    }
}

/// The failure for a queue that is too risky to read.
pub(crate) fn refusal(queue: &str, hazard: PeekHazard) -> Failure {
    Failure::usage(format!("\"{queue}\" was not read: {hazard}")).help(match hazard {
        PeekHazard::Stream => "read it with the library's stream consumer",
        PeekHazard::AutoDelete => {
            "--force reads the queue once; its remaining messages are then lost"
        }
        _ => {
            "--force reads it, which counts as one delivery of each message and can change their \
             order; not needed if the management API shows no delivery limit"
        }
    })
}

/// The failure for a queue whose order must not change.
fn order_refusal(queue: &str) -> Failure {
    Failure::usage(format!(
        "\"{queue}\" was not read: it is ordered (it has a single active consumer, or its arguments \
         cannot be read), and returning messages to it can change their order"
    ))
    .help("the consumer's health report names a failing message; --allow-reorder reads it anyway")
}
