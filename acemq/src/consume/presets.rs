//! The production settings of subscriptions and pipeline steps.

use std::time::Duration;

use super::builder::ConsumerBuilder;
use crate::{connection::Client, handler::OnFailure, retry::RetryPolicy, topology::Queue};

/// The default prefetch of 20 can time out in turn within RabbitMQ's consumer timeout of 30 minutes.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);
const ORDERED_FAILURES: OnFailure = OnFailure::retry_forever(Duration::from_secs(30));

/// Outlasts a restart or failover of a dependency. The backoff is steep because each distinct delay
/// can need its own queue.
fn retry_policy() -> RetryPolicy {
    RetryPolicy::exponential(10, Duration::from_secs(1), Duration::from_secs(120)).multiplier(5.0)
}

/// Applied after the presets, so that it wins even if it was added before `ordered`.
type Override<T> = Box<dyn FnOnce(T) -> T + Send>;

/// The user's changes to the presets.
#[derive(Default)]
pub(crate) struct Presets {
    pub(crate) is_ordered: bool,
    pub(crate) queue: Vec<Override<Queue>>,
    pub(crate) consumer: Vec<Override<ConsumerBuilder<()>>>,
}

impl Presets {
    /// The time until an unordered subscription gives up, if every attempt times out.
    #[cfg(test)]
    pub(crate) fn longest_handling() -> Duration {
        let retry = retry_policy();
        HANDLER_TIMEOUT * retry.max_attempts() + retry.total_wait()
    }

    /// Returns the declaration of the queue `name`, and its consumer. A contradiction among the
    /// changes fails the consumer's start.
    pub(crate) fn build(self, client: &Client, name: &str) -> (Queue, ConsumerBuilder<()>) {
        let queue = Queue::new(name);
        let mut consumer = client.consumer(name).handler_timeout(HANDLER_TIMEOUT);
        consumer.settings.waits_for_reader = true;
        let (queue, consumer) = if self.is_ordered {
            (queue.ordered(), consumer.ordered_by_key().on_failure(ORDERED_FAILURES))
        } else {
            consumer.settings.policy = retry_policy();
            (queue.quorum_dead_letters(), consumer)
        };
        let is_queue_changed = !self.queue.is_empty();
        let queue = self.queue.into_iter().fold(queue, |queue, change| change(queue));
        let mut consumer =
            self.consumer.into_iter().fold(consumer, |consumer, change| change(consumer));
        let settings = &mut consumer.settings;
        settings.prefetch_for_concurrency();
        settings.has_expiring_queue = queue.spec.arguments.contains_key("x-expires");
        if queue.spec.name != *settings.queue {
            settings.fault = Some("`queue` returned a queue with another name; keep the name");
        } else if settings.is_ordered() && !self.is_ordered {
            settings.fault = Some("it has an ordering key but an unordered queue; add `ordered`");
        } else if is_queue_changed && !settings.declares {
            settings.fault = Some("`queue` has no effect with `declare(false)`; remove one");
        } else if let Some(conflict) = settings.conflict_with_queue(&queue.spec, queue.dead_letters)
        {
            settings.fault = Some(conflict);
        }
        (queue, consumer)
    }
}
