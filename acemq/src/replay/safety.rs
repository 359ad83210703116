//! The rule for every reader: a read changes no message's attempts, due time, order or end. A read
//! that cannot promise this is refused, unless the caller has accepted its cost.
//!
//! AMQP reveals a queue's type, and its arguments to a user with the configure permission. Only the
//! management API reveals policies. It never overrules AMQP, because it may belong to another broker.

use super::{PeekHazard, hazard};
#[cfg(feature = "_management")]
use crate::management::Management;
use crate::{
    envelope::{HeaderValue, Headers},
    error::{Error, ErrorKind, Result},
    topology::{holds_failures, names::delay_of},
    transport::{Link, QueueInfo, QueueType},
};

/// What the caller accepts, and what else can tell about a queue.
#[derive(Clone, Default)]
pub(super) struct Safety {
    pub(super) allow_requeue: bool,
    pub(super) allow_reorder: bool,
    #[cfg(feature = "_management")]
    pub(super) management: Option<Management>,
}

/// What a pass does to its queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Peek,
    DryRun,
    /// It removes some messages, and returns the others.
    Filtered,
    /// It returns messages only if it is interrupted.
    Unfiltered,
}

/// A queue that may be read.
#[derive(Clone, Copy)]
pub(super) struct Source {
    pub(super) queue_type: Option<QueueType>,
    /// Whether its messages expire into the queue that its name refers to.
    pub(super) is_delay_queue: bool,
    /// Whether it is known to have a delivery limit, however high.
    pub(super) has_delivery_limit: bool,
    /// Whether requeues cannot lose a message, or the caller accepts that they may.
    pub(super) may_requeue: bool,
}

/// What the management API reports of a queue. The default knows nothing.
#[derive(Default)]
struct Reported {
    queue_type: Option<QueueType>,
    auto_delete: Option<bool>,
    arguments: Option<Headers>,
    policy: Option<Headers>,
}

impl Safety {
    /// Fails if `access` could change the fate of a message that stays in `queue`.
    pub(super) async fn check(
        &self,
        link: &dyn Link,
        queue: &QueueInfo,
        access: Access,
    ) -> Result<Source> {
        let name = &*queue.name;
        let probed = link.queue_type(name).await?;
        let reported = self.reported(name, probed).await?;
        let queue_type = probed.or(reported.queue_type);
        if queue_type == Some(QueueType::Stream) {
            return Err(refusal(name, PeekHazard::Stream, "use a stream consumer"));
        }
        let is_classic = queue_type == Some(QueueType::Classic);
        let is_delay_queue = is_delay_queue(link, name, is_classic, &reported).await?;
        let is_work_queue = !is_delay_queue && !holds_failures(name);
        if is_delay_queue && !is_classic && reported.delays_requeues() {
            let why = "its `delayed-retry-type` holds back every message that was read";
            return Err(refusal(name, why, "exclude delay queues from that policy"));
        }
        if is_classic && !is_delay_queue {
            let is_auto_delete = hazard::is_auto_delete(link, name).await?.or(reported.auto_delete);
            self.check_auto_delete(queue, is_auto_delete, is_work_queue, access)?;
        }
        if is_work_queue && !self.allow_reorder {
            check_order(link, queue, is_classic, &reported, access).await?;
        }
        let is_unlimited = queue_type.is_some() && reported.is_unlimited(link);
        let is_counted = !is_classic && (is_work_queue || queue_type.is_none() && !is_delay_queue);
        if is_counted && access != Access::Unfiltered && !self.allow_requeue {
            if !is_unlimited {
                let hazard = queue_type.map_or(PeekHazard::UnknownType, |_| PeekHazard::Quorum);
                return Err(refusal(name, hazard, ALLOW_REQUEUE));
            }
            if !self.allow_reorder {
                let why = "a quorum queue does not return a message to its place";
                return Err(refusal(name, why, ALLOW_REORDER));
            }
        }
        Ok(Source {
            queue_type,
            is_delay_queue,
            has_delivery_limit: reported.has_delivery_limit(),
            may_requeue: self.allow_requeue || is_unlimited,
        })
    }

    /// acemq uses no auto-delete queue for dead letters, so only a work queue has to prove that it
    /// is none.
    fn check_auto_delete(
        &self,
        queue: &QueueInfo,
        is_auto_delete: Option<bool>,
        is_work_queue: bool,
        access: Access,
    ) -> Result<()> {
        let (why, fix) = match is_auto_delete {
            Some(true) if access == Access::DryRun => (
                PeekHazard::AutoDelete.to_string(),
                "replay it to a durable queue first, without a filter",
            ),
            _ if self.allow_requeue => return Ok(()),
            Some(true) => (
                PeekHazard::AutoDelete.to_string(),
                "`allow_requeue()` (CLI: --force) reads it once, and loses the remaining messages",
            ),
            None if is_work_queue && access != Access::Unfiltered => (
                "it may be an auto-delete queue, which only the configure permission or the \
                 management API reveals"
                    .to_owned(),
                ALLOW_REQUEUE,
            ),
            _ => return Ok(()),
        };
        Err(refusal(&queue.name, why, fix))
    }

    /// Whether the queue has a single active consumer, if that can be found out.
    pub(super) async fn is_ordered(&self, link: &dyn Link, queue: &str) -> Result<Option<bool>> {
        Ok(match hazard::single_active_consumer(link, queue).await? {
            None => self.reported(queue, None).await?.single_active_consumer(),
            known => known,
        })
    }

    /// Knows nothing if the API describes a queue of another type than `probed`. If the API fails,
    /// the checks refuse more, except that of a delay queue's policy.
    #[cfg(feature = "_management")]
    async fn reported(&self, queue: &str, probed: Option<QueueType>) -> Result<Reported> {
        let Some(management) = &self.management else { return Ok(Reported::default()) };
        let details = match management.queue(queue).await {
            Ok(Some(details)) => details,
            Err(error) if delay_of(queue).is_some() => return Err(error),
            _ => return Ok(Reported::default()),
        };
        let queue_type = match &*details.kind {
            "classic" => Some(QueueType::Classic),
            "quorum" => Some(QueueType::Quorum),
            "stream" => Some(QueueType::Stream),
            _ => None,
        };
        if probed.is_some() && probed != queue_type {
            return Ok(Reported::default());
        }
        // The policy is reported only with the first statistics.
        let has_policy = details.messages_ready.is_some() || !details.effective_policy.is_empty();
        Ok(Reported {
            queue_type,
            auto_delete: Some(details.auto_delete),
            arguments: Some(details.arguments),
            policy: has_policy.then_some(details.effective_policy),
        })
    }

    #[cfg(not(feature = "_management"))]
    fn reported(&self, _: &str, _: Option<QueueType>) -> impl Future<Output = Result<Reported>> {
        std::future::ready(Ok(Reported::default()))
    }
}

const ALLOW_REQUEUE: &str = "`allow_requeue()` (CLI: --force) reads it anyway";
const ALLOW_REORDER: &str = "`allow_reorder()` (CLI: --allow-reorder) reads it anyway";

/// A name is no proof, because a user's own queue can have it. If the arguments are unknown, it is
/// trusted where a mistake is harmless, and in the form that only acemq uses.
async fn is_delay_queue(
    link: &dyn Link,
    queue: &str,
    is_classic: bool,
    reported: &Reported,
) -> Result<bool> {
    let Some((home, delay)) = delay_of(queue) else { return Ok(false) };
    let probed = hazard::expires_into(link, queue, (home, delay), is_classic).await?;
    let is_named_quorum = queue[home.len()..].starts_with(".retry.quorum.");
    Ok(probed.or_else(|| reported.expires_into(home)).unwrap_or(is_classic || is_named_quorum))
}

async fn check_order(
    link: &dyn Link,
    queue: &QueueInfo,
    is_classic: bool,
    reported: &Reported,
    access: Access,
) -> Result<()> {
    let probed = hazard::single_active_consumer(link, &queue.name).await?;
    let returns = access != Access::Unfiltered;
    let why = match probed.or_else(|| reported.single_active_consumer()) {
        Some(true) => {
            "it is ordered (it has a single active consumer), and returning messages to it can \
             change their order"
        }
        None if !is_classic => {
            "it may be ordered (its arguments cannot be read), and returning messages to it can \
             change their order"
        }
        // On a quorum queue, `allow_requeue` accepts this too.
        _ if is_classic && returns && queue.consumers > 0 && queue.messages > 0 => {
            "its consumers would take later messages while the first ones are being read"
        }
        _ => return Ok(()),
    };
    Err(refusal(&queue.name, why, ALLOW_REORDER))
}

impl Reported {
    fn single_active_consumer(&self) -> Option<bool> {
        let value = self.arguments.as_ref()?.get("x-single-active-consumer");
        Some(value == Some(&HeaderValue::Bool(true)))
    }

    fn expires_into(&self, home: &str) -> Option<bool> {
        let arguments = self.arguments.as_ref()?;
        let target = arguments.get("x-dead-letter-routing-key").and_then(HeaderValue::as_str);
        Some(arguments.contains_key("x-message-ttl") && target == Some(home))
    }

    /// The policy's value of a setting, and then the argument's.
    fn values(&self, setting: &str) -> impl Iterator<Item = &HeaderValue> {
        let argument = self.arguments.as_ref().and_then(|all| all.get(&*format!("x-{setting}")));
        self.policy.as_ref().and_then(|all| all.get(setting)).into_iter().chain(argument)
    }

    fn delays_requeues(&self) -> bool {
        let mode = self.values("delayed-retry-type").next();
        mode.is_some_and(|mode| mode.as_str() != Some("disabled"))
    }

    /// The delivery limit that is set, if any. A negative one lifts the default, but no other.
    fn delivery_limit(&self) -> Option<i64> {
        let limits = self.values("delivery-limit").filter_map(HeaderValue::as_i64);
        limits.min_by_key(|limit| (*limit < 0, *limit))
    }

    /// For RabbitMQ 4, which has a limit by default.
    fn has_delivery_limit(&self) -> bool {
        self.policy.is_some() && self.delivery_limit().is_none_or(|limit| limit >= 0)
    }

    /// Whether the queue is known to keep its messages however often they are requeued.
    fn is_unlimited(&self, link: &dyn Link) -> bool {
        let has_no_default = link.version().is_some_and(|version| version.starts_with("3."));
        let is_lifted = |limit| limit >= i32::MAX.into() || limit < 0 && !has_no_default;
        self.policy.is_some() && self.delivery_limit().map_or(has_no_default, is_lifted)
    }
}

/// The error for a replay into an ordered queue.
pub(super) fn reorders(target: &str, why: &str) -> Error {
    let text = format!(
        "cannot replay to queue {target:?}: {why}, and a replayed message is handled after \
         later messages with the same ordering key; `allow_reorder()` (CLI: --allow-reorder) \
         replays anyway"
    );
    Error::new(ErrorKind::Config, text).with_queue(target)
}

fn refusal(queue: &str, why: impl std::fmt::Display, fix: &str) -> Error {
    let text = format!("cannot read queue {queue:?} safely: {why}; {fix}");
    Error::new(ErrorKind::Config, text).with_queue(queue)
}
