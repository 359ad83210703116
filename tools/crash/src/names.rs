//! Broker object names.

/// The names of a run's exchange and queues.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    /// The exchange that outbox records are published to.
    pub(crate) exchange: String,
    /// The consumers' queue.
    pub(crate) work: String,
    /// A queue with a copy of every published message. It is read only at the end.
    pub(crate) audit: String,
    /// A queue that rejects every message.
    pub(crate) full: String,
}

impl Names {
    pub(crate) const ROUTING_KEY: &str = "order.placed";

    pub(crate) fn of(run: &str) -> Self {
        Self {
            exchange: format!("crash.{run}"),
            work: format!("crash.{run}.work"),
            audit: format!("crash.{run}.audit"),
            full: format!("crash.{run}.full"),
        }
    }

    /// The dead-letter and parking queues, which are empty after a correct run.
    pub(crate) fn dead_letter_queues(&self) -> [String; 2] {
        [format!("{}.dlq", self.work), format!("{}.parked", self.work)]
    }
}
