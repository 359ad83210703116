//! The rule for every reader: a read changes no message's attempts, due time, order or end. A read
//! that cannot promise this is refused, unless the caller has accepted its cost.

use super::hazard::PeekHazard;
#[cfg(feature = "_management")]
use crate::management::Management;
use crate::{
    error::{Error, ErrorKind, Result},
    topology::{QueueFacts, holds_failures, names::delay_of},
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// The one in its arguments.
    pub(super) declared_delivery_limit: Option<u32>,
    /// Whether it may deliver by priority.
    pub(super) has_priorities: bool,
    /// Whether requeues cannot lose a message, or the caller accepts that they may.
    pub(super) may_requeue: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Work,
    /// A dead-letter or parking queue.
    Failures,
    Delay,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    Stream,
    DelaysRequeues,
    /// A dry run would delete the queue, whatever the caller accepts.
    DryRunOfAutoDelete,
    AutoDelete,
    MayBeAutoDelete,
    Ordered,
    MayBeOrdered,
    HasConsumers,
    CountsReads(PeekHazard),
    LosesPlace,
}

impl Safety {
    /// Fails if `access` could change what becomes of a message that stays in `queue`.
    pub(super) async fn check(
        &self,
        link: &dyn Link,
        queue: &QueueInfo,
        access: Access,
    ) -> Result<Source> {
        let facts = self.facts(link, &queue.name).await?;
        if let Some(refusal) = self.refusal(queue, &facts, access) {
            return Err(refusal.error(&queue.name));
        }
        let is_classic = facts.kind() == Some(QueueType::Classic);
        Ok(Source {
            queue_type: facts.kind(),
            is_delay_queue: role(&queue.name, &facts) == Role::Delay,
            has_delivery_limit: facts.has_delivery_limit(),
            declared_delivery_limit: facts.declared_delivery_limit(),
            has_priorities: !is_classic || facts.argument("x-max-priority").is_some(),
            may_requeue: self.allow_requeue || facts.is_unlimited(),
        })
    }

    /// If the management API fails, the rule refuses more, except for a delay queue's policy.
    pub(super) async fn facts(&self, link: &dyn Link, queue: &str) -> Result<QueueFacts> {
        #[cfg_attr(not(feature = "_management"), expect(unused_mut, reason = "nothing is added"))]
        let mut facts = QueueFacts::ask(link, queue).await?.unwrap_or_default();
        #[cfg(feature = "_management")]
        if let Some(management) = &self.management
            && let Err(error) = facts.add_report(management, queue).await
            && delay_of(queue).is_some()
        {
            return Err(error);
        }
        Ok(facts)
    }

    fn refusal(&self, queue: &QueueInfo, facts: &QueueFacts, access: Access) -> Option<Refusal> {
        let deletion = |role| self.deletion(facts, role, access);
        let order = || self.reordering(queue, facts, access);
        let count = || self.counting(facts, access);
        match (facts.kind(), role(&queue.name, facts)) {
            (Some(QueueType::Stream), _) => Some(Refusal::Stream),
            (_, Role::Delay) => facts.delays_requeues().then_some(Refusal::DelaysRequeues),
            (Some(QueueType::Classic), Role::Failures) => deletion(Role::Failures),
            (Some(QueueType::Classic), Role::Work) => deletion(Role::Work).or_else(order),
            // It is read by republishing its messages.
            (Some(QueueType::Quorum), Role::Failures) => None,
            (None, Role::Failures) => count(),
            (Some(QueueType::Quorum) | None, Role::Work) => order().or_else(count),
        }
    }

    /// acemq uses no auto-delete queue for dead letters, so only a work queue has to prove that it
    /// is none.
    fn deletion(&self, facts: &QueueFacts, role: Role, access: Access) -> Option<Refusal> {
        match facts.is_auto_delete() {
            Some(true) if access == Access::DryRun => Some(Refusal::DryRunOfAutoDelete),
            _ if self.allow_requeue => None,
            Some(true) => Some(Refusal::AutoDelete),
            None if role == Role::Work && access != Access::Unfiltered => {
                Some(Refusal::MayBeAutoDelete)
            }
            _ => None,
        }
    }

    fn reordering(&self, queue: &QueueInfo, facts: &QueueFacts, access: Access) -> Option<Refusal> {
        let is_classic = facts.kind() == Some(QueueType::Classic);
        let is_busy = queue.consumers > 0 && queue.messages > 0;
        match facts.is_single_active() {
            _ if self.allow_reorder => None,
            Some(true) => Some(Refusal::Ordered),
            None if !is_classic => Some(Refusal::MayBeOrdered),
            // On a quorum queue, `allow_requeue` accepts this too.
            _ if is_classic && is_busy && access != Access::Unfiltered => {
                Some(Refusal::HasConsumers)
            }
            _ => None,
        }
    }

    fn counting(&self, facts: &QueueFacts, access: Access) -> Option<Refusal> {
        match PeekHazard::of(facts) {
            _ if self.allow_requeue || access == Access::Unfiltered => None,
            Some(hazard) if !facts.is_unlimited() => Some(Refusal::CountsReads(hazard)),
            _ => (!self.allow_reorder).then_some(Refusal::LosesPlace),
        }
    }
}

/// A delay queue's name is no proof, because a user's own queue can have it. If the arguments are unknown,
/// it is trusted where a mistake is harmless, and in the form that only acemq uses.
fn role(queue: &str, facts: &QueueFacts) -> Role {
    let is_delay_queue = delay_of(queue).is_some_and(|(home, _)| {
        let is_trusted = facts.kind() == Some(QueueType::Classic)
            || queue[home.len()..].starts_with(".retry.quorum.");
        facts.expires_into(home).unwrap_or(is_trusted)
    });
    match is_delay_queue {
        true => Role::Delay,
        false if holds_failures(queue) => Role::Failures,
        false => Role::Work,
    }
}

impl Refusal {
    fn error(self, queue: &str) -> Error {
        const ALLOW_REQUEUE: &str = "`allow_requeue()` (CLI: --force) reads it anyway";
        const ALLOW_REORDER: &str = "`allow_reorder()` (CLI: --allow-reorder) reads it anyway";
        let (why, fix): (&dyn std::fmt::Display, _) = match &self {
            Self::Stream => (&PeekHazard::Stream, "use a stream consumer"),
            Self::DelaysRequeues => (
                &"its `delayed-retry-type` holds back every message that was read",
                "exclude delay queues from that policy",
            ),
            Self::DryRunOfAutoDelete => {
                (&PeekHazard::AutoDelete, "replay it to a durable queue first, without a filter")
            }
            Self::AutoDelete => (
                &PeekHazard::AutoDelete,
                "`allow_requeue()` (CLI: --force) reads it once, and loses the remaining messages",
            ),
            Self::MayBeAutoDelete => (
                &"it may be an auto-delete queue, which only the configure permission or the \
                  management API reveals",
                ALLOW_REQUEUE,
            ),
            Self::Ordered => (
                &"it is ordered (it has a single active consumer), and returning messages to it can \
                  change their order",
                ALLOW_REORDER,
            ),
            Self::MayBeOrdered => (
                &"it may be ordered (its arguments cannot be read), and returning messages to it can \
                  change their order",
                ALLOW_REORDER,
            ),
            Self::HasConsumers => (
                &"its consumers would take later messages while the first ones are being read",
                ALLOW_REORDER,
            ),
            Self::CountsReads(hazard) => (hazard, ALLOW_REQUEUE),
            Self::LosesPlace => {
                (&"a quorum queue does not return a message to its place", ALLOW_REORDER)
            }
        };
        let text = format!("cannot read queue {queue:?} safely: {why}; {fix}");
        Error::new(ErrorKind::Config, text).with_queue(queue)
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Refusal::*, *};
    use crate::topology::Queue;

    #[test]
    fn refusal_follows_role_facts_and_accepted_costs() {
        let known = |change: fn(Queue) -> Queue| QueueFacts::planned(&change(Queue::new("q")));
        let (classic, quorum) = (Some(QueueType::Classic), Some(QueueType::Quorum));
        let unlimited = known(|it| it).with_policy(&[("delivery-limit", (-1).into())]);
        let delay = || QueueFacts::planned(&Queue::waiting("", Duration::ZERO, ("x", "q"), true));
        let delaying = delay().with_policy(&[("delayed-retry-type", "all".into())]);
        let [counts, may_count] = [PeekHazard::Quorum, PeekHazard::UnknownType].map(CountsReads);
        // The refusals of a peek, of an unfiltered replay, and of a peek that allows requeues.
        let table = [
            ("q", known(Queue::classic), [None, None, None]),
            ("q", known(Queue::auto_delete), [Some(AutoDelete), Some(AutoDelete), None]),
            ("q", QueueFacts::only_kind(classic), [Some(MayBeAutoDelete), None, None]),
            ("q", known(Queue::dead_letters), [Some(counts), None, None]),
            ("q", unlimited, [Some(LosesPlace), None, None]),
            ("q", known(Queue::ordered), [Some(Ordered); 3]),
            ("q", QueueFacts::only_kind(quorum), [Some(MayBeOrdered); 3]),
            ("q.dlq", QueueFacts::only_kind(classic), [None; 3]),
            ("q.dlq", QueueFacts::only_kind(quorum), [None; 3]),
            ("q.dlq", QueueFacts::only_kind(None), [Some(may_count), None, None]),
            ("q.retry.1m", delay(), [None; 3]),
            ("q.retry.1m", delaying, [Some(DelaysRequeues); 3]),
            ("q.retry.1m", known(|it| it), [Some(counts), None, None]),
            ("q.retry.quorum.1m", QueueFacts::only_kind(quorum), [None; 3]),
        ];
        let (plain, forced) =
            (Safety::default(), Safety { allow_requeue: true, ..Safety::default() });
        for (name, facts, expected) in table {
            let queue = QueueInfo { name: name.to_owned(), messages: 1, consumers: 0 };
            let reads =
                [(&plain, Access::Peek), (&plain, Access::Unfiltered), (&forced, Access::Peek)];
            let refusals = reads.map(|(safety, access)| safety.refusal(&queue, &facts, access));
            assert_eq!(refusals, expected, "{name}: {facts:?}");
        }
    }
}
