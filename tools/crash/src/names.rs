//! Broker object names.

use acemq::Queue;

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
}

impl Names {
    pub(crate) const ROUTING_KEY: &str = "order.placed";

    pub(crate) fn of(run: &str) -> Self {
        Self {
            exchange: format!("crash.{run}"),
            work: format!("crash.{run}.work"),
            audit: format!("crash.{run}.audit"),
            full: format!("crash.{run}.full"),
            partitions: None,
        }
    }

    /// The declaration of the consumers' queue, if they have no partitions.
    pub(crate) fn work_queue(&self, is_ordered: bool) -> Queue {
        let work = Queue::new(&self.work);
        if is_ordered {
            return work.ordered();
        }
        // RabbitMQ 4's default delivery limit is 20, and consumers are killed far more often while
        // they hold the same messages.
        work.dead_letters().argument("x-delivery-limit", DELIVERY_LIMIT)
    }

    /// The consumers' queues, each with the routing key that it is bound with.
    pub(crate) fn work_queues(&self) -> Vec<(String, String)> {
        let (work, key) = (&self.work, Self::ROUTING_KEY);
        match self.partitions {
            None => vec![(work.clone(), key.to_owned())],
            Some(count) => {
                (0..count).map(|n| (format!("{work}.p{n}"), format!("{key}.{n}"))).collect()
            }
        }
    }

    /// Routes the messages of one ordering key to one of the consumers' queues.
    pub(crate) fn routing_key(&self, ordering_key: Option<&str>) -> String {
        let hash: usize = ordering_key.unwrap_or_default().bytes().map(usize::from).sum();
        let mut queues = self.work_queues();
        queues.swap_remove(hash % queues.len()).1
    }

    /// The consumers' queues with their dead-letter and parking queues. A correct run empties all.
    pub(crate) fn drained_queues(&self) -> Vec<String> {
        let family = |(queue, _)| ["", ".dlq", ".parked"].map(|suffix| format!("{queue}{suffix}"));
        self.work_queues().into_iter().flat_map(family).collect()
    }
}
