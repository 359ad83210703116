//! What a consumer needs of its queue. A needed fact that is unknown fails the start too.

use super::options::Options;
use crate::{
    topology::{DEAD_LETTER_EXCHANGE, QueueFacts, dead_letter_queue},
    transport::QueueType,
};

const COMPETES: &str = "its queue has no single active consumer, so a second replica, even during a \
    deploy, would handle a key's messages out of order; declare a new queue with `ordered()`, or add \
    `assume_single_consumer()` to the consumer if two never run at once";
const MAY_COMPETE: &str = "the broker does not tell this user whether its queue has a single active \
    consumer, without which two replicas would handle a key's messages out of order; if it has one, \
    add `assume_single_consumer()` to the consumer, or on RabbitMQ 4 end the alarm or connection limit \
    that hides it";
const DELAYS_REQUEUES: &str = "its queue has the argument `x-delayed-retry-type`, so later messages \
    would overtake those that a replica returns; declare a new queue without it";
const SKIPS_HELD_MESSAGES: &str = "its queue has a delivery limit, so a few restarts would skip a \
    failing message and those behind it; declare a new queue with `ordered()`, or set the \
    `delivery-limit` to 2147483647 by policy and add `assume_dead_letter_policy()` to the consumer";
const DROPS_HELD_MESSAGES: &str = "its quorum queue has a delivery limit but no dead-letter \
    exchange, so a few restarts would drop a failing message and those behind it; declare a new queue \
    with `dead_letters()`, or set a dead-letter exchange by policy and add \
    `assume_dead_letter_policy()` to the consumer";
const DROPS_MISSING_IDS: &str = "it rejects a message without an id, which its queue would discard \
    for lack of a dead-letter exchange; set one by policy and add `assume_dead_letter_policy()` to the \
    consumer, or give it an `idempotency_key`, or `allow_missing_ids` if duplicates do no harm";
const MISSES_DEAD_LETTERS: &str = "`on_dead_letter` would miss the messages that the broker \
    dead-letters; declare the queue with `dead_letters()`, and without another dead-letter exchange";
const CONFIRMS_DEAD_LETTERS: &str = "`on_dead_letter` cannot be combined with \
    `dead_letters_at_least_once`, because the broker would count a dead letter as delivered without \
    its dead-letter queue; remove one";
const MAY_DROP: &str = "the broker does not tell this user where its queue sends dead letters; if the \
    queue has a dead-letter exchange, by argument or by policy, and no delivery limit if it is ordered, \
    add `assume_dead_letter_policy()` to the consumer, or on RabbitMQ 4 end the alarm or connection \
    limit that hides it";

#[derive(Clone, Copy, Default)]
pub(super) struct QueueNeeds {
    /// No other consumer gets messages beside this one.
    single_consumer: bool,
    /// A requeued message keeps its place.
    order: bool,
    /// Restarts drop no message that the consumer holds.
    holding: bool,
    /// Nor do they dead-letter one.
    no_delivery_limit: bool,
    /// A message that is rejected for lack of an id is kept.
    missing_ids: bool,
    /// The broker's own dead letters reach `{queue}.failures`.
    failures: bool,
    /// The user has stated what a policy sets.
    has_policy: bool,
    is_exclusive: bool,
}

impl QueueNeeds {
    pub(super) fn of(options: &Options) -> Self {
        let planned = options.declaration.as_ref().map(QueueFacts::planned);
        Self {
            single_consumer: options.is_ordered() && !options.assumes_single_consumer,
            order: options.is_ordered(),
            holding: options.holds_failures(),
            no_delivery_limit: options.is_ordered() && planned.is_some_and(|it| it.is_ordered()),
            missing_ids: options.rejects && options.handling.identity.refuses_missing_ids(),
            failures: options.reports_failures.is_some(),
            has_policy: options.assumes_dead_letter_policy,
            is_exclusive: options.exclusive,
        }
    }

    /// Whether any queue will do, so that the broker need not be asked.
    pub(super) fn are_none(self) -> bool {
        !(self.order || self.failures || (self.holding || self.missing_ids) && !self.has_policy)
    }

    /// Every reason why the consumer must not start on this queue, each with its fix.
    pub(super) fn unmet(self, queue: &QueueFacts) -> Vec<&'static str> {
        let reasons = [
            self.competition(queue),
            (self.order && queue.delays_requeues()).then_some(DELAYS_REQUEUES),
            self.loss(queue),
            self.unreported_failures(queue),
        ];
        reasons.into_iter().flatten().collect()
    }

    fn competition(self, queue: &QueueFacts) -> Option<&'static str> {
        // Quorum queues ignore that a consumer is exclusive.
        let excludes_others = self.is_exclusive && queue.kind() == Some(QueueType::Classic)
            || queue.declaration().is_some_and(|spec| spec.exclusive);
        match queue.is_single_active() {
            _ if !self.single_consumer || excludes_others => None,
            Some(true) => None,
            Some(false) => Some(COMPETES),
            None => Some(MAY_COMPETE),
        }
    }

    fn loss(self, queue: &QueueFacts) -> Option<&'static str> {
        let may_drop = self.holding && queue.may_drop_at_limit();
        if self.has_policy {
            None
        } else if queue.declaration().is_none() {
            (may_drop || self.missing_ids || self.failures).then_some(MAY_DROP)
        } else if self.no_delivery_limit && queue.delivery_limit().is_some() {
            Some(SKIPS_HELD_MESSAGES)
        } else if may_drop {
            Some(DROPS_HELD_MESSAGES)
        } else {
            (self.missing_ids && queue.dead_letter_exchange().is_none())
                .then_some(DROPS_MISSING_IDS)
        }
    }

    fn unreported_failures(self, queue: &QueueFacts) -> Option<&'static str> {
        let name = &queue.declaration().filter(|_| self.failures)?.name;
        let route = (queue.dead_letter_exchange(), queue.dead_letter_routing_key());
        let strategy = queue.argument("x-dead-letter-strategy").and_then(|it| it.as_str());
        if route != (Some(DEAD_LETTER_EXCHANGE), Some(&*dead_letter_queue(name))) {
            (!self.has_policy || route != (None, None)).then_some(MISSES_DEAD_LETTERS)
        } else {
            (strategy == Some("at-least-once")).then_some(CONFIRMS_DEAD_LETTERS)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::Queue;

    #[test]
    fn needs_are_unmet_unless_the_facts_meet_them() {
        let none = QueueNeeds::default();
        let holding = QueueNeeds { holding: true, ..none };
        let ordered = QueueNeeds { single_consumer: true, order: true, ..holding };
        let subscribed = QueueNeeds { no_delivery_limit: true, ..ordered };
        let stated = QueueNeeds { single_consumer: false, has_policy: true, ..subscribed };
        let exclusive = QueueNeeds { is_exclusive: true, ..ordered };
        let inbox = QueueNeeds { missing_ids: true, ..none };
        let failures = QueueNeeds { failures: true, ..none };
        let queue = |change: fn(Queue) -> Queue| QueueFacts::planned(&change(Queue::new("q")));
        let (bare, classic) = (queue(|it| it), queue(Queue::classic));
        let limited = queue(|it| it.dead_letters().single_active_consumer());
        let delaying = queue(|it| it.ordered().argument("x-delayed-retry-type", "all"));
        let confirming = queue(|it| it.dead_letters().dead_letters_at_least_once());
        let unknown = QueueFacts::only_kind(None);
        let some_classic = QueueFacts::only_kind(Some(QueueType::Classic));
        let table: [(QueueNeeds, &QueueFacts, &[&str]); _] = [
            (none, &unknown, &[]),
            (holding, &bare, &[DROPS_HELD_MESSAGES]),
            (holding, &classic, &[]),
            (holding, &some_classic, &[]),
            (holding, &unknown, &[MAY_DROP]),
            (ordered, &bare, &[COMPETES, DROPS_HELD_MESSAGES]),
            (ordered, &limited, &[]),
            (ordered, &unknown, &[MAY_COMPETE, MAY_DROP]),
            (ordered, &some_classic, &[MAY_COMPETE]),
            (exclusive, &some_classic, &[]),
            (exclusive, &limited, &[]),
            (exclusive, &bare, &[COMPETES, DROPS_HELD_MESSAGES]),
            (subscribed, &queue(Queue::ordered), &[]),
            (subscribed, &limited, &[SKIPS_HELD_MESSAGES]),
            (stated, &bare, &[]),
            (stated, &unknown, &[]),
            (stated, &delaying, &[DELAYS_REQUEUES]),
            (inbox, &classic, &[DROPS_MISSING_IDS]),
            (inbox, &limited, &[]),
            (failures, &limited, &[]),
            (failures, &bare, &[MISSES_DEAD_LETTERS]),
            (QueueNeeds { has_policy: true, ..failures }, &bare, &[]),
            (failures, &confirming, &[CONFIRMS_DEAD_LETTERS]),
            (failures, &unknown, &[MAY_DROP]),
        ];
        for (row, (needs, queue, unmet)) in table.into_iter().enumerate() {
            assert_eq!(needs.unmet(queue), unmet, "row {row}");
            assert!(unmet.is_empty() || !needs.are_none(), "row {row}");
        }
    }
}
