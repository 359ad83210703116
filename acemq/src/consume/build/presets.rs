//! The production settings of subscriptions and pipeline steps.

use std::time::Duration;

use super::{builder::ConsumerBuilder, options::Options};
use crate::{
    connection::Client, consume::ordered::OrderedBy, handler::OnFailure, retry::RetryPolicy,
    topology::Queue,
};

/// The default prefetch of 20 can time out in turn within RabbitMQ's consumer timeout of 30 minutes.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);
const ORDERED_FAILURES: OnFailure = OnFailure::retry_forever(Duration::from_secs(30));

/// Outlasts a restart or failover of a dependency. The backoff is steep because each distinct delay
/// can need its own queue.
fn retry_policy() -> RetryPolicy {
    RetryPolicy::exponential(10, Duration::from_secs(1), Duration::from_secs(120)).multiplier(5.0)
}

/// The user's choices that the presets depend on.
#[derive(Default)]
pub(crate) struct Presets {
    pub(crate) is_ordered: bool,
    /// They wait for the preset queue, which a later `ordered` can still change.
    pub(crate) queue_changes: Vec<Box<dyn FnOnce(Queue) -> Queue + Send>>,
}

impl Presets {
    /// The time until an unordered subscription gives up, if every attempt times out.
    #[cfg(test)]
    pub(crate) fn longest_handling() -> Duration {
        let retry = retry_policy();
        HANDLER_TIMEOUT * retry.max_attempts() + retry.total_wait()
    }

    /// A builder with the presets that depend on no choice.
    pub(crate) fn consumer(client: &Client, queue: &str) -> ConsumerBuilder<()> {
        let mut consumer = client.consumer(queue).handler_timeout(HANDLER_TIMEOUT);
        consumer.options.handling.waits_for_reader = true;
        consumer
    }

    /// Fills in the `options` that the user has not set, and returns the declaration of their queue. A
    /// contradiction fails the consumer's start.
    pub(crate) fn apply(self, options: &mut Options) -> Queue {
        let queue = Queue::new(&*options.queue);
        let queue = if self.is_ordered {
            options.ordered_by.get_or_insert(OrderedBy::Key);
            options.on_failure.get_or_insert(ORDERED_FAILURES);
            queue.ordered()
        } else {
            if !options.rejects {
                options.retry.get_or_insert_with(retry_policy);
            }
            // The replicas of an ordered queue must agree on the prefetch, so only this one follows the concurrency.
            let handlers = options.concurrency.try_into().unwrap_or(u16::MAX);
            options.default_prefetch = options.default_prefetch.max(handlers);
            queue.quorum_dead_letters()
        };
        let is_queue_changed = !self.queue_changes.is_empty();
        let queue = self.queue_changes.into_iter().fold(queue, |queue, change| change(queue));
        options.declaration = Some(queue.clone());
        let conflict = if queue.spec.name != *options.queue {
            Some("`queue` returned a queue with another name; keep the name")
        } else if options.is_ordered() && !self.is_ordered {
            Some("it has an ordering key but an unordered queue; add `ordered`")
        } else if is_queue_changed && !options.declares {
            Some("`queue` has no effect with `declare(false)`; remove one")
        } else {
            None
        };
        options.fault = conflict.or(options.fault);
        queue
    }
}
