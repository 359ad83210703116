//! The test handle of a memory broker.

use std::{sync::Arc, time::Duration};

use tokio_util::task::TaskTracker;

use super::{
    broker,
    broker::{Backlog, Broker, SagaActivity, SagaDelays},
    faults::{FaultRates, Injector},
    message::MemoryMessage,
};
use crate::{
    error::Result,
    transport::QueueInfo,
    util::{counted, sync::Mutex},
};

/// An in-process broker for tests, with message inspection and fault injection.
///
/// Connect to its [`url`](Self::url). It lives as long as this handle or any of its clients.
///
/// Routing, delivery, expiry and dead-lettering follow RabbitMQ 4.2. It uses tokio's clock, so
/// `tokio::time::pause` skips delays. Streams, direct reply-to, and priority, disk, cluster,
/// plugin or unknown arguments fail with [`ErrorKind::Unsupported`](crate::ErrorKind::Unsupported).
/// A message keeps its priority, but is delivered in publish order.
/// It is a single node without policies, and its only user is `guest`.
///
/// It passes the same conformance suite as RabbitMQ, but do not rely on its exact timing. A real
/// quorum queue checks its expiry only every five seconds, and can exceed its length limit by
/// several messages.
///
/// ```
/// use acemq::testing::MemoryBroker;
///
/// let broker = MemoryBroker::new();
/// assert!(broker.queues().is_empty());
/// assert!(broker.url().starts_with("memory://"));
/// ```
#[derive(Clone, Debug)]
pub struct MemoryBroker {
    pub(super) broker: Arc<Broker>,
}

impl MemoryBroker {
    /// Creates a uniquely named broker, isolated from parallel tests.
    #[must_use]
    pub fn new() -> Self {
        Self::named(&uuid::Uuid::new_v4().to_string())
    }

    /// The broker that `memory://NAME` connects to in this process.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self { broker: broker(name) }
    }

    pub(crate) fn with_faults(rates: FaultRates, seed: u64) -> Self {
        let new = Self::new();
        new.broker.act(|state| state.faults = Injector::new(rates, seed));
        new
    }

    /// An injected fault does not strike a message twice, so the backoff after it would only slow a test down.
    /// It is not zero, because a real failure beside those faults must not spin.
    pub(crate) fn shorten(&self, wait: Duration) -> Duration {
        let FaultRates { lost_confirm, crash, rerun, .. } =
            self.broker.act(|state| state.faults.rates);
        if lost_confirm + crash + rerun > 0.0 { wait / 1_000 } else { wait }
    }

    pub(crate) fn injected_faults(&self) -> Vec<String> {
        self.broker.act(|state| state.faults.log.clone())
    }

    /// The acknowledged deliveries that their consumers have yet to count and report.
    pub(crate) fn unreported_acks(&self) -> &TaskTracker {
        &self.broker.unreported_acks
    }

    /// The outboxes that belong to the flow under test.
    pub(crate) fn outboxes(&self) -> &Mutex<Vec<Backlog>> {
        &self.broker.outboxes
    }

    /// The sagas that belong to the flow under test.
    pub(crate) fn sagas(&self) -> &Mutex<Vec<SagaActivity>> {
        &self.broker.sagas
    }

    /// Describes the unfinished work.
    ///
    /// Outboxes and queues cannot be read at the same instant. A handler commits before its ack and
    /// a relay publishes before its mark, so work that moves between the reads shows as a publish.
    pub(crate) async fn busy(&self, delays: SagaDelays) -> Result<Vec<String>> {
        let publishes = self.publish_count();
        let mut busy = self.busy_queues();
        let sagas = self.sagas().lock().clone();
        // Before the outboxes, to which steps add. One pass per saga follows a chain of sagas that
        // start each other, whatever the order in which they are watched.
        for activity in sagas.iter().cycle().take(sagas.len().pow(2)) {
            if let Some(work) = activity(delays).await? {
                busy.push(work);
                break;
            }
        }
        let outboxes = self.outboxes().lock().clone();
        for backlog in &outboxes {
            let records = backlog().await?;
            if records > 0 {
                busy.push(format!("an outbox with {}", counted(records, "unpublished record")));
            }
        }
        let has_stores = !outboxes.is_empty() || !sagas.is_empty();
        if busy.is_empty() && has_stores && self.publish_count() != publishes {
            busy.push("a publisher".to_owned());
        }
        if busy.is_empty() && !self.unreported_acks().is_empty() {
            busy.push("a consumer that is reporting a settlement".to_owned());
        }
        Ok(busy)
    }

    /// Decides whether `function`, which has succeeded for a message or instance, must run again.
    pub(crate) fn injects_rerun(&self, function: &str, id: &str) -> bool {
        self.broker.act(|state| state.faults.reruns(function, id))
    }

    /// Decides whether the next message of `queue` waits for others to share its transaction.
    pub(crate) fn injects_batch(&self, queue: &str) -> bool {
        self.broker.act(|state| state.faults.batches(queue))
    }

    pub(crate) fn publish_count(&self) -> u64 {
        self.broker.act(|state| state.publishes)
    }

    /// The connection URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("memory://{}", self.broker.name())
    }

    /// Blocks publishers like a RabbitMQ resource alarm, whose reasons are `low on memory` and
    /// `low on disk`.
    ///
    /// A connection is notified when it next publishes. Its confirms arrive after
    /// [`unblock`](Self::unblock), or never if it closes first.
    pub fn block(&self, reason: impl Into<String>) {
        self.broker.act(|state| state.block(reason.into()));
    }

    /// Unblocks publishers and accepts pending messages in order.
    pub fn unblock(&self) {
        self.broker.act(super::state::State::unblock);
    }

    /// The last 10,000 published messages, oldest first. Includes unroutable messages, but not
    /// those that the broker dead-lettered.
    #[must_use]
    pub fn published(&self) -> Vec<MemoryMessage> {
        self.broker.act(|state| state.published.iter().cloned().collect())
    }

    /// A snapshot of a queue's ready messages, head first, excluding unacknowledged ones. `None` if
    /// the queue does not exist.
    #[must_use]
    pub fn queue(&self, name: &str) -> Option<Vec<MemoryMessage>> {
        self.broker.act(|state| {
            let queue = state.queues.get(name)?;
            Some(queue.ready.iter().map(MemoryMessage::ready).collect())
        })
    }

    /// All queues, by name.
    #[must_use]
    pub fn queues(&self) -> Vec<QueueInfo> {
        let mut queues: Vec<QueueInfo> =
            self.broker.act(|state| state.queues.values().map(|queue| queue.info()).collect());
        queues.sort_by(|a, b| a.name.cmp(&b.name));
        queues
    }

    /// The queues with unsettled deliveries, or with messages for a consumer or in a delay.
    pub(crate) fn busy_queues(&self) -> Vec<String> {
        let mut names: Vec<String> = self.broker.act(|state| {
            let unsettled = state.consumers.values().filter(|consumer| consumer.has_unsettled());
            let waiting = state.queues.values().filter(|queue| {
                let is_delay =
                    queue.rules.ttl.is_some() && queue.rules.dead_letter_exchange.is_some();
                let is_consumed = !queue.consumers.is_empty() || queue.crashed_consumers > 0;
                queue.ready.first().is_some() && (is_delay || is_consumed)
            });
            let names =
                unsettled.map(|consumer| &consumer.queue).chain(waiting.map(|queue| &queue.name));
            let names = names.chain(state.faults.delayed.values().map(|(name, _)| name));
            names.map(|name| (**name).to_owned()).collect()
        });
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Drops all connections, like a network failure. Exclusive queues, and auto-delete queues that
    /// lose their last consumer, are deleted. Unacknowledged messages are requeued.
    pub fn drop_connections(&self) {
        self.broker
            .act(|state| state.drop_connections("the memory broker dropped its connections"));
    }

    /// Simulates a restart: drops all connections, non-durable queues and exchanges, and transient
    /// messages. Also unblocks publishers.
    pub fn restart(&self) {
        self.broker.act(super::state::State::restart);
    }
}

impl Default for MemoryBroker {
    fn default() -> Self {
        Self::new()
    }
}
