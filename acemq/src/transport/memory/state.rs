//! Broker state.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::Arc,
};

use tokio::time::Instant;

use super::{
    broker::Effects, consumer::Consumer, death::Reason, exchange::Exchange, link::Attached,
    message::MemoryMessage, overflow::Overflow, queue::Queue, ready::Stored,
};
use crate::{
    transport::{ExchangeKind, Outgoing},
    util::clock::Clock,
};

/// How many of the last publishes [`MemoryBroker::published`](super::MemoryBroker::published)
/// remembers.
pub(super) const PUBLISHED_KEPT: usize = 10_000;

/// Names a link, a consumer or a queue for as long as the broker lives. A queue has one because
/// another may take its name while deliveries of the first are still unsettled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Id(u64);

pub(super) type QueueName = Arc<str>;

pub(super) struct State {
    pub(super) clock: Clock,
    pub(super) exchanges: HashMap<String, Exchange>,
    pub(super) queues: HashMap<QueueName, Queue>,
    pub(super) consumers: BTreeMap<Id, Consumer>,
    /// Links that have not ended.
    pub(super) links: BTreeMap<Id, Attached>,
    /// Why publishing is paused, while it is.
    pub(super) blocked: Option<String>,
    /// When something is due in a queue; at most one entry a queue.
    pub(super) deadlines: BTreeSet<(Instant, QueueName)>,
    pub(super) published: VecDeque<MemoryMessage>,
    pub(super) effects: Effects,
    last_id: u64,
}

impl State {
    pub(super) fn new() -> Self {
        let exchanges = [
            ("amq.direct", ExchangeKind::Direct),
            ("amq.fanout", ExchangeKind::Fanout),
            ("amq.headers", ExchangeKind::Headers),
            ("amq.match", ExchangeKind::Headers),
            ("amq.topic", ExchangeKind::Topic),
        ];
        Self {
            clock: Clock::start(),
            exchanges: exchanges
                .map(|(name, kind)| (name.to_owned(), Exchange::predeclared(kind)))
                .into(),
            queues: HashMap::new(),
            consumers: BTreeMap::new(),
            links: BTreeMap::new(),
            blocked: None,
            deadlines: BTreeSet::new(),
            published: VecDeque::new(),
            effects: Effects::default(),
            last_id: 0,
        }
    }

    pub(super) fn next_id(&mut self) -> Id {
        self.last_id += 1;
        Id(self.last_id)
    }

    /// The time at which something has to be done next.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Lets everything expire whose time has come.
    pub(super) fn expire_due(&mut self) {
        if self.deadlines.is_empty() {
            return;
        }
        let now = Instant::now();
        while self.next_deadline().is_some_and(|deadline| deadline <= now) {
            if let Some((_, queue)) = self.deadlines.pop_first() {
                self.look_after(&queue, now);
            }
        }
    }

    /// Does what is due in a queue.
    fn look_after(&mut self, name: &str, now: Instant) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        queue.deadline = None;
        if queue.is_over(now) {
            // A quorum queue is in use as well while somebody holds messages of it.
            let (id, is_quorum) = (queue.id, queue.rules.quorum);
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

    /// Puts a message into a queue, if the queue is there. `false` if the queue is full and refuses
    /// it.
    pub(super) fn enqueue(&mut self, name: &str, message: Arc<Outgoing>) -> bool {
        let Some(queue) = self.queues.get_mut(name) else { return true };
        if !queue.admits(message.body.len()) {
            if queue.rules.overflow == Overflow::RejectToDeadLetters {
                self.bury(name, &message, Reason::MaxLength);
            }
            return false;
        }
        let stored = queue.store(message);
        // Straight to a consumer that waits, so that a message with a lifetime of zero reaches
        // it; otherwise in line, where such a message expires at once.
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

    /// Does what there is to do in a queue: drops what has expired at its head, delivers while
    /// consumers have room, drops what is too much, and notes when something is due again.
    pub(super) fn run(&mut self, name: &str) {
        loop {
            let Some(queue) = self.queues.get_mut(name) else { return };
            if let Some(expired) = queue.pop_expired() {
                self.bury(name, &expired.message, Reason::Expired);
            } else if queue.ready.is_empty() {
                break;
            } else if let Some(consumer) = queue.next_consumer()
                && let Some(stored) = queue.ready.pop()
            {
                self.deliver(consumer, stored);
            } else if let Some(surplus) = queue.pop_surplus() {
                self.bury(name, &surplus.message, Reason::MaxLength);
            } else {
                break;
            }
        }
        if let Some(queue) = self.queues.get_mut(name) {
            queue.note_length();
        }
        self.note_deadline(name);
    }

    /// Gives a message to a consumer that was waiting for one.
    fn deliver(&mut self, id: Id, stored: Stored) {
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        self.effects.wake.extend(consumer.take(stored));
        if consumer.has_room()
            && let Some(queue) = self.queues.get_mut(&consumer.queue)
        {
            queue.waiting.push_back(id);
        }
    }

    pub(super) fn note_deadline(&mut self, name: &str) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        // A deadline that is too early costs one look at the queue; most heads are taken before
        // theirs, so moving it with every head would cost more.
        let due = queue.due().filter(|&at| queue.deadline.is_none_or(|noted| at < noted));
        let Some(due) = due else { return };
        if let Some(noted) = queue.deadline.replace(due) {
            self.deadlines.remove(&(noted, queue.name.clone()));
        }
        self.deadlines.insert((due, queue.name.clone()));
        self.effects.new_deadline = true;
    }

    /// Remembers a publish for users' tests.
    pub(super) fn remember(&mut self, message: MemoryMessage) {
        if self.published.len() == PUBLISHED_KEPT {
            self.published.pop_front();
        }
        self.published.push_back(message);
    }
}
