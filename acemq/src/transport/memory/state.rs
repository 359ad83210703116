//! Broker state.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::Arc,
};

use tokio::time::Instant;

use super::{
    broker::Effects, consumer::MemoryConsumer, death::Reason, exchange::MemoryExchange,
    faults::Injector, link::Attached, message::MemoryMessage, overflow::OverflowRule,
    queue::MemoryQueue, ready::Stored,
};
use crate::{
    transport::{ExchangeType, Outgoing},
    util::clock::Clock,
};

/// The number of publishes that [`MemoryBroker::published`](super::MemoryBroker::published) keeps.
pub(super) const PUBLISHED_KEPT: usize = 10_000;

/// Identifies a link, consumer or queue. A queue needs one because its name may be reused while its
/// deliveries are unsettled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Id(u64);

pub(super) type QueueName = Arc<str>;

pub(super) struct State {
    pub(super) clock: Clock,
    pub(super) exchanges: HashMap<String, MemoryExchange>,
    pub(super) queues: HashMap<QueueName, MemoryQueue>,
    pub(super) consumers: BTreeMap<Id, MemoryConsumer>,
    /// Links that have not ended.
    pub(super) links: BTreeMap<Id, Attached>,
    /// The reason of the current resource alarm.
    pub(super) blocked: Option<String>,
    /// The timers, at most one per queue.
    pub(super) deadlines: BTreeSet<(Instant, QueueName)>,
    pub(super) published: VecDeque<MemoryMessage>,
    /// The number of publishes so far.
    pub(super) publishes: u64,
    pub(super) faults: Injector,
    pub(super) effects: Effects,
    last_id: u64,
}

impl State {
    pub(super) fn new() -> Self {
        let exchanges = [
            ("amq.direct", ExchangeType::Direct),
            ("amq.fanout", ExchangeType::Fanout),
            ("amq.headers", ExchangeType::Headers),
            ("amq.match", ExchangeType::Headers),
            ("amq.topic", ExchangeType::Topic),
        ];
        Self {
            clock: Clock::start(),
            exchanges: exchanges
                .map(|(name, kind)| (name.to_owned(), MemoryExchange::predeclared(kind)))
                .into(),
            queues: HashMap::new(),
            consumers: BTreeMap::new(),
            links: BTreeMap::new(),
            blocked: None,
            deadlines: BTreeSet::new(),
            published: VecDeque::new(),
            publishes: 0,
            faults: Injector::default(),
            effects: Effects::default(),
            last_id: 0,
        }
    }

    pub(super) fn next_id(&mut self) -> Id {
        self.last_id += 1;
        Id(self.last_id)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let timer = self.deadlines.first().map(|(deadline, _)| *deadline);
        let delayed = self.faults.delayed.keys().next().map(|(deadline, _)| *deadline);
        timer.into_iter().chain(delayed).min()
    }

    /// Runs all due timers.
    pub(super) fn expire_due(&mut self) {
        self.release_delayed();
        if self.deadlines.is_empty() {
            return;
        }
        let now = Instant::now();
        while self.deadlines.first().is_some_and(|(deadline, _)| *deadline <= now) {
            if let Some((_, queue)) = self.deadlines.pop_first() {
                self.run_due_timers(&queue, now);
            }
        }
    }

    /// Expires the queue or its messages, and resends its dead letters.
    fn run_due_timers(&mut self, name: &str, now: Instant) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        queue.deadline = None;
        if queue.is_expired(now) {
            // Unacknowledged messages keep a quorum queue from expiring.
            let id = queue.id;
            let is_quorum = queue.rules.quorum;
            if !is_quorum || !self.holds_any_of(id) {
                return self.remove_queue(name);
            }
            if let Some(queue) = self.queues.get_mut(name) {
                queue.touch();
            }
        }
        self.send_undelivered(name, now);
        self.run(name);
    }

    /// Adds a message to a queue, if that exists. Returns `false` if the queue is full and rejects
    /// it.
    pub(super) fn enqueue(&mut self, name: &str, message: Arc<Outgoing>) -> bool {
        let Some(queue) = self.queues.get_mut(name) else { return true };
        if !queue.admits(message.body.len()) {
            if queue.rules.overflow == OverflowRule::RejectToDeadLetters {
                self.route_dead_letter(name, &message, Reason::MaxLength);
            }
            return false;
        }
        let stored = queue.store(message);
        // A message with a TTL of zero reaches only a consumer that is already waiting.
        if queue.ready.is_empty()
            && let Some(consumer) = queue.next_consumer()
        {
            self.deliver(consumer, stored);
        } else {
            queue.ready.push(stored);
            self.run(name);
        }
        true
    }

    /// Expires messages at the head, delivers to consumers with free prefetch, applies the length
    /// limits and schedules the next timer.
    pub(super) fn run(&mut self, name: &str) {
        loop {
            let Some(queue) = self.queues.get_mut(name) else { return };
            if let Some(expired) = queue.pop_expired() {
                self.route_dead_letter(name, &expired.message, Reason::Expired);
            } else if queue.ready.is_empty() {
                break;
            } else if let Some(consumer) = queue.next_consumer()
                && let Some(stored) = queue.ready.pop()
            {
                self.deliver(consumer, stored);
            } else if let Some(surplus) = queue.pop_surplus() {
                self.route_dead_letter(name, &surplus.message, Reason::MaxLength);
            } else {
                break;
            }
        }
        if let Some(queue) = self.queues.get_mut(name) {
            queue.update_overflow();
        }
        self.schedule_deadline(name);
    }

    fn deliver(&mut self, id: Id, stored: Stored) {
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        self.effects.wake.extend(consumer.take(stored));
        if consumer.has_room()
            && let Some(queue) = self.queues.get_mut(&consumer.queue)
        {
            queue.waiting.push_back(id);
        }
    }

    pub(super) fn schedule_deadline(&mut self, name: &str) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        // An early timer only causes a needless check. Rescheduling for every head would cost more,
        // since most are consumed in time.
        let due = queue.due().filter(|&at| queue.deadline.is_none_or(|noted| at < noted));
        let Some(due) = due else { return };
        if let Some(noted) = queue.deadline.replace(due) {
            self.deadlines.remove(&(noted, queue.name.clone()));
        }
        self.deadlines.insert((due, queue.name.clone()));
        self.effects.new_deadline = true;
    }

    /// Records a publish for application tests.
    pub(super) fn remember(&mut self, message: MemoryMessage) {
        if self.published.len() == PUBLISHED_KEPT {
            self.published.pop_front();
        }
        self.published.push_back(message);
        self.publishes += 1;
    }
}
