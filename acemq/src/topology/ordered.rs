//! Queues for ordered consumers.

use super::{NO_DELIVERY_LIMIT, Queue, SINGLE_ACTIVE, differences, objects::with_dead_letters};
use crate::{
    connection::Client,
    error::{Error, Result},
};

impl Queue {
    /// Prepares a quorum queue for [ordered](crate::ConsumerBuilder::ordered_by_key) consumers in
    /// any number of replicas. It gets a [single active consumer](Self::single_active_consumer),
    /// [quorum dead letters](Self::quorum_dead_letters) and no effective delivery limit, so the
    /// broker does not skip a failing message however often the service restarts.
    ///
    /// An existing queue that differs only in having the default delivery limit is accepted, with a
    /// warning. Lift its limit with the policy that `acemq doctor` prints.
    ///
    /// ```
    /// use acemq::{Queue, Topology};
    ///
    /// Topology::from(Queue::new("order-events").ordered()).check().unwrap();
    /// ```
    pub fn ordered(self) -> Self {
        self.quorum_dead_letters().single_active_consumer().delivery_limit(NO_DELIVERY_LIMIT)
    }
}

/// Whether the queue is known to deliver to several consumers at once. That needs the configure
/// permission.
pub(crate) async fn has_competing_consumers(client: &Client, queue: &str) -> Result<bool> {
    let link = client.consuming_link().await?;
    // RabbitMQ 4.2 closes the connection if it has to truncate a non-ASCII refusal.
    if !queue.is_ascii() || link.inspect_queue(queue).await?.is_none_or(|it| it.consumers < 2) {
        return Ok(false);
    }
    let expected = with_dead_letters(&Queue::new(queue).ordered());
    let found = differences(&*link, expected, |argument| argument == SINGLE_ACTIVE).await?;
    Ok(found.iter().filter_map(Error::conflict).any(|it| it.argument == SINGLE_ACTIVE))
}
