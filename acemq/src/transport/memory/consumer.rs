//! Subscriptions and their unacknowledged deliveries.

use std::{collections::BTreeMap, task::Waker};

use super::{
    arguments,
    death::Reason,
    faults::Fault,
    ready::Stored,
    state::{Id, QueueName, State},
};
use crate::{
    error::{Error, ErrorKind, Result},
    transport::{ConsumeEnd, DIRECT_REPLY_TO, Subscription},
};

pub(super) struct MemoryConsumer {
    pub(super) link: Id,
    pub(super) queue: QueueName,
    queue_id: Id,
    exclusive: bool,
    prefetch: usize,
    /// The last tag before the prefetch changed, and the number of unsettled deliveries up to it.
    /// Those do not count towards the new prefetch.
    prefetch_since: u64,
    held: usize,
    /// Deliveries by tag.
    pub(super) unsettled: BTreeMap<u64, Stored>,
    last_tag: u64,
    /// The last tag that was polled. Higher ones are still buffered in the channel.
    taken: u64,
    waker: Option<Waker>,
    pub(super) end: Option<ConsumeEnd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposition {
    Accept,
    Reject,
    Requeue,
}

/// A consumer's next event.
pub(super) enum NextEvent {
    Delivery(u64, Stored),
    Ended(ConsumeEnd),
}

impl MemoryConsumer {
    pub(super) fn has_room(&self) -> bool {
        self.end.is_none() && self.unsettled.len() - self.held < self.prefetch
    }

    pub(super) fn has_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// Buffers a delivery, and returns the waker of its reader.
    pub(super) fn take(&mut self, stored: Stored) -> Option<Waker> {
        self.last_tag += 1;
        self.unsettled.insert(self.last_tag, stored);
        self.waker.take()
    }

    fn next(&mut self, waker: &Waker) -> Option<NextEvent> {
        if let Some(end @ ConsumeEnd::Lost(_)) = &self.end {
            return Some(NextEvent::Ended(end.clone()));
        }
        while self.taken < self.last_tag {
            self.taken += 1;
            if let Some(stored) = self.unsettled.get(&self.taken) {
                return Some(NextEvent::Delivery(self.taken, stored.clone()));
            }
        }
        if let Some(end) = &self.end {
            return Some(NextEvent::Ended(end.clone()));
        }
        match &mut self.waker {
            Some(known) => known.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
        None
    }
}

impl State {
    pub(super) fn subscribe(&mut self, link: Id, subscription: &Subscription) -> Result<Id> {
        let Subscription { queue: name, prefetch, exclusive, arguments } = subscription;
        let fail = |kind, why: &str| {
            Err(Error::new(kind, format!("cannot consume from queue {name:?}: {why}"))
                .with_queue(name))
        };
        if let Err((kind, why)) = arguments::reject_known_arguments(arguments) {
            return fail(kind, &why);
        }
        if name == DIRECT_REPLY_TO {
            return fail(ErrorKind::Unsupported, "the memory transport has no direct reply-to");
        }
        let id = self.next_id();
        let (queue, queue_id) = self.join(link, name, id, *exclusive)?;
        let consumer = MemoryConsumer {
            link,
            queue,
            queue_id,
            exclusive: *exclusive,
            prefetch: max_unsettled(*prefetch),
            prefetch_since: 0,
            held: 0,
            unsettled: BTreeMap::new(),
            last_tag: 0,
            taken: 0,
            waker: None,
            end: None,
        };
        self.consumers.insert(id, consumer);
        self.run(name);
        Ok(id)
    }

    /// Adds a consumer to a queue.
    fn join(
        &mut self,
        link: Id,
        name: &str,
        consumer: Id,
        exclusive: bool,
    ) -> Result<(QueueName, Id)> {
        let queue = self.queue_for(link, name, "consume from")?;
        // Quorum queues ignore the flag.
        let exclusive = exclusive && !queue.rules.quorum;
        let single_active = queue.rules.single_active;
        if queue.taken || exclusive && (single_active || !queue.consumers.is_empty()) {
            let why = match queue.taken || !single_active {
                true => "exclusive use conflicts with another consumer",
                false => "a queue with a single active consumer cannot be consumed exclusively",
            };
            return Err(Error::new(
                ErrorKind::Refused,
                format!("cannot consume from queue {name:?}: {why}"),
            )
            .with_queue(name));
        }
        queue.taken = exclusive;
        queue.crashed_consumers = queue.crashed_consumers.saturating_sub(1);
        queue.consumers.push(consumer);
        queue.waiting.push_back(consumer);
        Ok((queue.name.clone(), queue.id))
    }

    /// Resubscribes a cancelled consumer. A failure closes its channel.
    pub(super) fn resume(&mut self, id: Id, prefetch: u16) -> Result<()> {
        let found = self.consumers.get(&id).filter(|_| self.holds_deliveries(id));
        let Some(consumer) = found else { return Err(ended("resume consuming")) };
        let link = consumer.link;
        let name = consumer.queue.clone();
        let exclusive = consumer.exclusive;
        // Its deliveries may belong to a deleted queue. A new queue of that name needs a new
        // channel.
        let joined = match (self.queue_of(id), self.queues.contains_key(&name)) {
            (None, true) => Err(ended("resume consuming")),
            _ => self.join(link, &name, id, exclusive),
        };
        if let Err(error) = joined {
            self.lose(&[id], "resubscribing failed");
            return Err(error);
        }
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.end = None;
        }
        self.set_prefetch(id, prefetch)
    }

    pub(super) fn set_prefetch(&mut self, id: Id, prefetch: u16) -> Result<()> {
        let found = self.consumers.get_mut(&id).filter(|consumer| consumer.end.is_none());
        let Some(consumer) = found else { return Err(ended("change the prefetch")) };
        consumer.prefetch = max_unsettled(prefetch);
        consumer.prefetch_since = consumer.last_tag;
        consumer.held = consumer.unsettled.len();
        let has_room = consumer.has_room();
        let name = consumer.queue.clone();
        if let Some(queue) = self.queues.get_mut(&name) {
            queue.waiting.retain(|&waiting| waiting != id);
            queue.waiting.extend(has_room.then_some(id));
        }
        self.run(&name);
        Ok(())
    }

    pub(super) fn next_event(&mut self, id: Id, waker: &Waker) -> Option<NextEvent> {
        match self.consumers.get_mut(&id) {
            Some(consumer) => consumer.next(waker),
            None => Some(NextEvent::Ended(ConsumeEnd::Lost("the channel is closed".to_owned()))),
        }
    }

    /// Whether the consumer's channel is open, so that it can still settle.
    pub(super) fn holds_deliveries(&self, id: Id) -> bool {
        self.consumers
            .get(&id)
            .is_some_and(|consumer| !matches!(consumer.end, Some(ConsumeEnd::Lost(_))))
    }

    pub(super) fn settle(&mut self, id: Id, tag: u64, disposition: Disposition) -> bool {
        if !self.holds_deliveries(id) {
            return false;
        }
        let Some(consumer) = self.consumers.get_mut(&id) else { return false };
        // Redeliveries are exempt, so that crashes never exhaust a delivery limit.
        if disposition == Disposition::Accept
            && let Some(stored) = consumer.unsettled.get(&tag).filter(|stored| !stored.redelivered)
            && self.faults.strikes(Fault::Crash, &consumer.queue, &stored.message)
        {
            let queue = consumer.queue.clone();
            self.crash(id, &queue);
            return false;
        }
        let was_full = !consumer.has_room();
        let Some(stored) = consumer.unsettled.remove(&tag) else {
            self.lose(&[id], &format!("unknown delivery tag {tag}"));
            return false;
        };
        if tag <= consumer.prefetch_since {
            consumer.held -= 1;
        }
        let waits = was_full && consumer.has_room();
        let Some((queue, queue_id)) = self.queue_of(id) else { return true };
        if waits && let Some(queue) = self.queues.get_mut(&queue) {
            queue.waiting.push_back(id);
        }
        match disposition {
            Disposition::Accept => {}
            Disposition::Reject => {
                self.route_dead_letter(&queue, &stored.message, Reason::Rejected)
            }
            Disposition::Requeue => self.requeue(&queue, queue_id, stored),
        }
        self.run(&queue);
        true
    }

    /// The consumer's queue, unless that was deleted or replaced.
    fn queue_of(&self, id: Id) -> Option<(QueueName, Id)> {
        let consumer = self.consumers.get(&id)?;
        let queue = self.queues.get(&consumer.queue)?;
        (queue.id == consumer.queue_id).then(|| (queue.name.clone(), queue.id))
    }

    /// Whether any consumer holds messages of a queue.
    pub(super) fn holds_any_of(&self, queue: Id) -> bool {
        let holds = |consumer: &MemoryConsumer| {
            consumer.queue_id == queue && !consumer.unsettled.is_empty()
        };
        self.consumers.values().any(holds)
    }

    /// Requeues a nacked delivery.
    fn requeue(&mut self, name: &str, id: Id, mut stored: Stored) {
        if let Some(queue) = self.queues.get_mut(name) {
            queue.assign_requeue_position(&mut stored);
        }
        self.reinsert(name, id, [stored]);
    }

    fn reinsert(&mut self, name: &str, id: Id, messages: impl IntoIterator<Item = Stored>) {
        for stored in messages {
            let Some(queue) = self.queues.get_mut(name).filter(|queue| queue.id == id) else {
                return;
            };
            if let Err(worn_out) = queue.reinsert(stored) {
                self.route_dead_letter(name, &worn_out.message, Reason::DeliveryLimit);
            }
        }
    }

    /// Ends a subscription; its deliveries can still be settled.
    pub(super) fn end_consumer(&mut self, id: Id, end: ConsumeEnd) {
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        let was_active = consumer.end.is_none();
        let is_lost = matches!(end, ConsumeEnd::Lost(_));
        if was_active || is_lost {
            consumer.end = Some(end);
        }
        self.effects.wake.extend(consumer.waker.take());
        let Some((name, _)) = self.queue_of(id).filter(|_| was_active) else { return };
        let Some(queue) = self.queues.get_mut(&name) else { return };
        queue.remove_consumer(id);
        queue.touch();
        if queue.auto_delete && queue.consumers.is_empty() {
            self.remove_queue(&name);
        } else if !is_lost {
            // A standby may become the single active consumer. A lost channel's deliveries are
            // requeued first.
            self.run(&name);
        } else {
            self.schedule_deadline(&name);
        }
    }

    /// Closes all these channels before requeueing their deliveries, which would otherwise pass
    /// from one to the next.
    pub(super) fn lose(&mut self, consumers: &[Id], reason: &str) {
        for &id in consumers {
            self.end_consumer(id, ConsumeEnd::Lost(reason.to_owned()));
        }
        for &id in consumers {
            let Some(consumer) = self.consumers.get_mut(&id) else { continue };
            let unsettled = std::mem::take(&mut consumer.unsettled);
            if let Some((queue, queue_id)) = self.queue_of(id) {
                // In reverse, so that each is inserted at the front.
                self.reinsert(&queue, queue_id, unsettled.into_values().rev());
                self.run(&queue);
            }
        }
    }
}

/// How many unsettled deliveries a prefetch allows.
fn max_unsettled(prefetch: u16) -> usize {
    if prefetch == 0 { usize::MAX } else { usize::from(prefetch) }
}

pub(super) fn ended(what: &str) -> Error {
    Error::new(
        ErrorKind::Lost,
        format!("cannot {what}: its channel has ended, and the broker has cancelled it"),
    )
}
