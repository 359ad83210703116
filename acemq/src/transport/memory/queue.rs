//! A queue: messages in order, and the consumers that wait for them.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    overflow::OverflowRule,
    ready::{Ready, Stored},
    state::{Id, QueueName},
    undelivered::Undelivered,
};
use crate::{
    envelope::Headers,
    transport::{Outgoing, Properties, QueueInfo, QueueSpec},
};

pub(super) struct MemoryQueue {
    pub(super) id: Id,
    pub(super) name: QueueName,
    pub(super) durable: bool,
    pub(super) auto_delete: bool,
    /// The owner of an exclusive queue.
    pub(super) owner: Option<Id>,
    /// As declared, for comparing with another declaration.
    pub(super) arguments: Headers,
    pub(super) rules: Rules,
    pub(super) ready: Ready,
    /// Every consumer that has not been cancelled.
    pub(super) consumers: Vec<Id>,
    /// The consumers that have not resubscribed after an injected crash.
    pub(super) crashed_consumers: usize,
    /// Whether it has an exclusive consumer.
    pub(super) taken: bool,
    /// Consumers with free prefetch, in round-robin order.
    pub(super) waiting: VecDeque<Id>,
    /// Whether a full quorum queue is rejecting messages.
    pub(super) refuses: bool,
    /// Dead letters that no target has accepted yet.
    pub(super) undelivered: Vec<Undelivered>,
    /// The last use, for `x-expires`.
    used: Instant,
    /// This queue's entry among the broker's deadlines.
    pub(super) deadline: Option<Instant>,
    next_position: u64,
}

/// A queue's parsed arguments.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules {
    pub(super) ttl: Option<Duration>,
    pub(super) dead_letter_exchange: Option<String>,
    pub(super) dead_letter_routing_key: Option<String>,
    /// Whether a dead letter is kept until its target accepts it.
    pub(super) at_least_once: bool,
    pub(super) max_length: Option<u64>,
    pub(super) max_bytes: Option<u64>,
    pub(super) overflow: OverflowRule,
    /// The argument `x-expires`.
    pub(super) expires: Option<Duration>,
    pub(super) quorum: bool,
    /// Whether only the oldest consumer receives messages.
    pub(super) single_active: bool,
    /// The most redeliveries. Only quorum queues have one.
    pub(super) delivery_limit: Option<u32>,
}

impl MemoryQueue {
    pub(super) fn new(
        id: Id,
        name: QueueName,
        owner: Option<Id>,
        spec: &QueueSpec,
        rules: Rules,
    ) -> Self {
        Self {
            id,
            name,
            durable: spec.durable,
            auto_delete: spec.auto_delete,
            owner,
            arguments: spec.arguments.clone(),
            rules,
            ready: Ready::default(),
            consumers: Vec::new(),
            crashed_consumers: 0,
            taken: false,
            waiting: VecDeque::new(),
            refuses: false,
            undelivered: Vec::new(),
            used: Instant::now(),
            deadline: None,
            next_position: 0,
        }
    }

    /// Assigns the next position and the expiry, from the shorter of the queue's and the message's
    /// TTL.
    pub(super) fn store(&mut self, message: Arc<Outgoing>) -> Stored {
        let own = message.properties.expiration.as_deref().and_then(|text| text.parse().ok());
        let ttl = match (self.rules.ttl, own.map(Duration::from_millis)) {
            (Some(queue), Some(own)) => Some(queue.min(own)),
            (queue, own) => queue.or(own),
        };
        let position = self.next_position;
        self.next_position += 1;
        Stored {
            message,
            position,
            expires: ttl.and_then(|ttl| Instant::now().checked_add(ttl)),
            redelivered: false,
            returns: 0,
        }
    }

    /// Removes the head if it has expired. As in RabbitMQ, other messages expire only once they
    /// reach it.
    pub(super) fn pop_expired(&mut self) -> Option<Stored> {
        let expires = self.ready.first()?.expires?;
        if expires > Instant::now() {
            return None;
        }
        self.ready.pop()
    }

    /// A nacked message keeps its position, except in a quorum queue without a delivery limit,
    /// where it moves to the tail.
    pub(super) fn assign_requeue_position(&mut self, stored: &mut Stored) {
        if self.rules.quorum && self.rules.delivery_limit.is_none() {
            stored.position = self.next_position;
            self.next_position += 1;
        }
    }

    /// Requeues a message at its position. `Err` returns one that exceeds the delivery limit.
    pub(super) fn reinsert(&mut self, mut stored: Stored) -> Result<(), Stored> {
        stored.redelivered = true;
        if self.rules.quorum {
            stored.returns += 1;
        }
        if self.rules.delivery_limit.is_some_and(|limit| stored.returns > limit) {
            return Err(stored);
        }
        self.ready.reinsert(stored);
        Ok(())
    }

    /// The consumer that gets the next message.
    pub(super) fn next_consumer(&mut self) -> Option<Id> {
        if !self.rules.single_active {
            return self.waiting.pop_front();
        }
        let active = *self.consumers.first()?;
        let at = self.waiting.iter().position(|&waiting| waiting == active)?;
        self.waiting.remove(at)
    }

    pub(super) fn remove_consumer(&mut self, id: Id) {
        self.consumers.retain(|&consumer| consumer != id);
        self.waiting.retain(|&consumer| consumer != id);
        self.taken &= !self.consumers.is_empty();
    }

    /// Answers a declaration. For a classic queue, that counts as a use.
    pub(super) fn inspect(&mut self) -> QueueInfo {
        if !self.rules.quorum {
            self.touch();
        }
        self.info()
    }

    pub(super) fn declaration(&self) -> QueueSpec {
        let mut arguments = self.arguments.clone();
        arguments.entry("x-queue-type".to_owned()).or_insert_with(|| "classic".into());
        QueueSpec {
            name: self.name.as_ref().to_owned(),
            durable: self.durable,
            exclusive: self.owner.is_some(),
            auto_delete: self.auto_delete,
            arguments,
        }
    }

    pub(super) fn info(&self) -> QueueInfo {
        QueueInfo {
            name: (*self.name).to_owned(),
            messages: self.ready.len(),
            consumers: u32::try_from(self.consumers.len()).unwrap_or(u32::MAX),
        }
    }

    /// Restarts `x-expires`.
    pub(super) fn touch(&mut self) {
        if self.rules.expires.is_some() {
            self.used = Instant::now();
        }
    }

    fn expires_at(&self) -> Option<Instant> {
        let expires = self.rules.expires.filter(|_| self.consumers.is_empty())?;
        self.used.checked_add(expires)
    }

    pub(super) fn is_expired(&self, now: Instant) -> bool {
        self.expires_at().is_some_and(|at| at <= now)
    }

    /// The queue's next timer.
    pub(super) fn due(&self) -> Option<Instant> {
        let head = self.ready.first().and_then(|head| head.expires);
        let letter = self.undelivered.first().map(|undelivered| undelivered.resend_at);
        [head, letter, self.expires_at()].into_iter().flatten().min()
    }

    /// Drops the messages that a broker restart loses.
    pub(super) fn restart(&mut self) {
        self.touch();
        if !self.rules.quorum {
            self.ready.retain(|stored| {
                stored.message.properties.delivery_mode == Some(Properties::PERSISTENT)
            });
        }
    }
}
