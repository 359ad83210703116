//! Chooses between waiting in the consumer and in a delay queue, so that a retry does not block
//! healthy messages.
//!
//! A message that waits in the consumer is unacknowledged and occupies the prefetch. A quarter of
//! the prefetch may wait like that, and further retries overflow to delay queues.
//!
//! A delay that the handler has requested can have any length, so it has no queue of its own. The message
//! takes the longest delay queue that fits, returns early, and waits again for the rest.
//!
//! More than 20 failures in a row are taken for an outage. An overflowing retry then waits in the consumer
//! for up to a second first. At the default prefetch, that allows about 20 attempts a second, and a healthy
//! message waits about 5 seconds behind 100 failing ones. Snoozes never cause this, and a retry whose delay
//! belongs in the broker anyway is not slowed down.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    consume::{
        run::{Settings, Unsettled},
        settle::Copier,
    },
    handler::HandlerContext,
    retry::{DelayQueue, RetryPolicy, Wait},
    util::sync::Mutex,
};

/// The longest that a retry beyond that quarter may occupy the prefetch.
pub(super) const HOLD: Duration = Duration::from_secs(1);

/// A longer wait in the consumer is split, so that it stays below the broker's consumer timeout.
const MAX_WAIT_IN_CONSUMER: Duration = Duration::from_mins(15);

/// More failures in a row than this are an outage.
const OUTAGE: u32 = 20;

#[derive(Default)]
pub(super) struct RetryWaits {
    /// The number of acks at the last failure, and the failures since that number changed.
    failures: Mutex<(u64, u32)>,
}

impl RetryWaits {
    /// Waits after a failed attempt, or returns the delay queue that does. A suspect does not wait
    /// here, because no other message runs meanwhile.
    pub(super) async fn wait(&self, delivery: Unsettled<'_>, copier: &Copier) -> Wait {
        let Unsettled { consumer, token, received } = delivery;
        let Settings { client, queue, declares, .. } = &consumer.settings;
        let (policy, attempt) = (&copier.policy, received.envelope.attempt());
        let is_outage = self.count_failure(&consumer.cx) > OUTAGE;
        let wait = policy.wait(queue, attempt);
        let Wait::InConsumer(delay) = wait else { return wait };
        if token.is_isolated || delay.is_zero() {
            return Wait::InConsumer(Duration::ZERO);
        }
        let place = consumer.try_reserve_wait();
        if place.is_none()
            && *declares
            && let Wait::InBroker(delay_queue) = policy.overflowing().wait(queue, attempt)
            && copier.on_demand.declare(client, queue, &delay_queue).await
        {
            if is_outage {
                // Otherwise a whole backlog would use up its attempts within one retry schedule.
                consumer.cx.sleep(delay.min(HOLD)).await;
            }
            return Wait::InBroker(delay_queue);
        }
        consumer.cx.sleep(delay).await;
        wait
    }

    /// Counts a failure that has requested `delay`, and slows down as [`wait`](Self::wait) does for a
    /// short one. Returns the rest of the delay.
    pub(super) async fn slow_down(
        &self,
        delivery: Unsettled<'_>,
        copier: &Copier,
        delay: Duration,
    ) -> Duration {
        let cx = &delivery.consumer.cx;
        let is_outage = !delivery.token.is_isolated && self.count_failure(cx) > OUTAGE;
        if is_outage && !copier.policy.waits_in_broker(delay) {
            return delay.saturating_sub(sleep(cx, delay.min(HOLD)).await);
        }
        delay
    }

    /// Returns the number of failures since the last success.
    fn count_failure(&self, cx: &HandlerContext) -> u32 {
        let acknowledged = cx.counters.read().acknowledged;
        let mut failures = self.failures.lock();
        let before = if failures.0 == acknowledged { failures.1 } else { 0 };
        *failures = (acknowledged, before.saturating_add(1));
        failures.1
    }
}

/// Returns the delay queue for the next part of a requested `delay`, or waits for that part here and
/// returns its length.
pub(super) async fn wait_for_part(
    delivery: Unsettled<'_>,
    copier: &Copier,
    delay: Duration,
) -> Wait {
    if delay.is_zero() {
        return Wait::InConsumer(delay);
    }
    let Unsettled { consumer, token, .. } = delivery;
    let (Settings { client, queue, declares, .. }, policy) = (&consumer.settings, &copier.policy);
    let place = consumer.try_reserve_wait().filter(|_| !token.is_isolated);
    let mut candidates = policy.queues_for_requests(queue, *declares);
    if let Some(delay_queue) = choose(policy, &candidates, delay, place.is_some())
        && *declares
        && !policy.delay_queues(queue).contains(delay_queue)
        && !copier.on_demand.declare(client, queue, delay_queue).await
    {
        candidates = policy.queues_for_requests(queue, false);
    }
    match choose(policy, &candidates, delay, place.is_some()) {
        Some(delay_queue) => Wait::InBroker(delay_queue.clone()),
        None if token.is_isolated => Wait::InConsumer(Duration::ZERO),
        None => Wait::InConsumer(sleep(&consumer.cx, delay.min(MAX_WAIT_IN_CONSUMER)).await),
    }
}

/// The longest of the `sorted` queues that fits into `delay`. If none does, and the consumer has no room
/// for the message, the shortest makes it late instead of blocking others. A delay that the policy would
/// wait in the consumer is made at most [`HOLD`] late, because its shortest queue can take hours.
fn choose<'a>(
    policy: &RetryPolicy,
    sorted: &'a [DelayQueue],
    delay: Duration,
    has_room: bool,
) -> Option<&'a DelayQueue> {
    // Each pass through a queue takes a moment longer than its delay. After four hours of five, a little less
    // than an hour is left, which would need a dozen shorter queues without this margin.
    let limit = delay + delay / 100;
    let fitting = sorted.iter().rfind(|delay_queue| delay_queue.wait <= limit);
    let may_be_late = |shortest: &&DelayQueue| {
        !has_room && (shortest.wait <= delay + HOLD || policy.waits_in_broker(delay))
    };
    fitting.or_else(|| sorted.first().filter(may_be_late))
}

/// Returns how long it has slept, which is less than `delay` if the consumer is interrupted.
async fn sleep(cx: &HandlerContext, delay: Duration) -> Duration {
    let started = Instant::now();
    cx.sleep(delay).await;
    started.elapsed()
}
