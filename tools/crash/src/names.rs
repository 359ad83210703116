//! Broker object names.

use acemq::{Event as _, Queue};

use crate::events::OrderPlaced;

/// High enough that no run reaches it.
pub(crate) const DELIVERY_LIMIT: i64 = 1_000_000;

/// The names of a run's exchange and queues.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    /// The exchange that outbox records are published to.
    pub(crate) exchange: String,
    /// The consumers' queue, or the name of their partitions.
    pub(crate) work: String,
    /// A queue with a copy of every published message. It is read only at the end.
    pub(crate) audit: String,
    /// A queue that rejects every message.
    pub(crate) full: String,
    pub(crate) partitions: Option<u32>,
    /// Whether writers address the partitions. Otherwise a subscription forwards to them.
    pub(crate) publishes_to_partitions: bool,
}

impl Names {
    pub(crate) fn of(run: &str) -> Self {
        Self {
            exchange: format!("crash.{run}"),
            work: format!("crash.{run}.work"),
            audit: format!("crash.{run}.audit"),
            full: format!("crash.{run}.full"),
            partitions: None,
            publishes_to_partitions: false,
        }
    }

    /// A batch consumer is not a subscription, so nothing would forward to its partitions.
    pub(crate) fn with_partitions(self, partitions: Option<u32>, is_batched: bool) -> Self {
        Self { partitions, publishes_to_partitions: is_batched && partitions.is_some(), ..self }
    }

    /// The declaration of the consumers' queue.
    pub(crate) fn work_queue(&self, is_ordered: bool) -> Queue {
        let work = Queue::new(&self.work);
        if is_ordered {
            return work.ordered();
        }
        // RabbitMQ 4's default delivery limit is 20, and consumers are killed far more often while
        // they hold the same messages.
        work.dead_letters().argument("x-delivery-limit", DELIVERY_LIMIT)
    }

    /// The queues that relays publish to, each with the routing key that it is bound with.
    pub(crate) fn bindings(&self) -> Vec<(String, String)> {
        if !self.publishes_to_partitions {
            return vec![(self.work.clone(), OrderPlaced::TYPE.to_owned())];
        }
        let bind = |(number, queue)| (queue, format!("{}.{number}", OrderPlaced::TYPE));
        self.partition_queues().enumerate().map(bind).collect()
    }

    /// The consumers' queue and their partitions.
    pub(crate) fn work_queues(&self) -> impl Iterator<Item = String> {
        std::iter::once(self.work.clone()).chain(self.partition_queues())
    }

    fn partition_queues(&self) -> impl Iterator<Item = String> {
        (0..self.partitions.unwrap_or(0)).map(|number| format!("{}.p{number}", self.work))
    }

    /// Routes the messages of one ordering key to one of the consumers' queues.
    pub(crate) fn routing_key(&self, ordering_key: Option<&str>) -> String {
        let hash: usize = ordering_key.unwrap_or_default().bytes().map(usize::from).sum();
        let mut queues = self.bindings();
        queues.swap_remove(hash % queues.len()).1
    }

    /// The consumers' queues with their dead-letter and parking queues. A correct run empties all.
    pub(crate) fn drained_queues(&self) -> Vec<String> {
        let family = |queue| ["", ".dlq", ".parked"].map(|suffix| format!("{queue}{suffix}"));
        self.work_queues().flat_map(family).collect()
    }
}
