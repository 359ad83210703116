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

use std::{
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::settings::Settings;
use crate::{
    handler::HandlerContext,
    retry::{DelayQueue, RetryPolicy, Wait},
    topology::OnDemandDelayQueues,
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
    /// The prefetch in effect, which may be lower than the configured one.
    pub(super) prefetch: AtomicU16,
    waiting: TaskTracker,
    /// The number of acks at the last failure, and the failures since that number changed.
    failures: Mutex<(u64, u32)>,
    pub(super) delay_queues: OnDemandDelayQueues,
}

impl RetryWaits {
    /// Reserves a slot in the retries' quarter of the prefetch until the token is dropped.
    pub(super) fn try_acquire(&self) -> Option<TaskTrackerToken> {
        let share = usize::from(self.prefetch.load(Ordering::Relaxed) / 4);
        // Counted first, so that two callers cannot both take the last slot.
        let token = self.waiting.token();
        (self.waiting.len() <= share).then_some(token)
    }

    /// Waits after a failed `attempt`, or returns the delay queue that does. A suspect does not wait
    /// here, because it holds up the consumer.
    pub(super) async fn wait(
        &self,
        cx: &HandlerContext,
        settings: &Settings,
        attempt: u32,
        is_suspect: bool,
    ) -> Wait {
        let Settings { client, queue, policy, declares, .. } = settings;
        let is_outage = self.count_failure(cx) > OUTAGE;
        let wait = policy.wait(queue, attempt);
        let Wait::InConsumer(delay) = wait else { return wait };
        if is_suspect || delay.is_zero() {
            return Wait::InConsumer(Duration::ZERO);
        }
        let permit = self.try_acquire();
        if permit.is_none()
            && *declares
            && let Wait::InBroker(delay_queue) = policy.overflowing().wait(queue, attempt)
            && self.delay_queues.declare(client, queue, &delay_queue).await
        {
            if is_outage {
                // Otherwise a whole backlog would use up its attempts within one retry schedule.
                cx.sleep(delay.min(HOLD)).await;
            }
            return Wait::InBroker(delay_queue);
        }
        cx.sleep(delay).await;
        wait
    }

    /// Counts a failure that has requested `delay`, and slows down as [`wait`](Self::wait) does for a
    /// short one. Returns the rest of the delay.
    pub(super) async fn slow_down(
        &self,
        cx: &HandlerContext,
        settings: &Settings,
        delay: Duration,
    ) -> Duration {
        let is_outage = self.count_failure(cx) > OUTAGE;
        if is_outage && !settings.policy.waits_in_broker(delay) {
            return delay.saturating_sub(sleep(cx, delay.min(HOLD)).await);
        }
        delay
    }

    /// Returns the delay queue for the next part of a requested `delay`, or waits for that part here and
    /// returns its length.
    pub(super) async fn wait_for_part(
        &self,
        cx: &HandlerContext,
        settings: &Settings,
        delay: Duration,
        is_suspect: bool,
    ) -> Wait {
        if delay.is_zero() {
            return Wait::InConsumer(delay);
        }
        let Settings { client, queue, policy, declares, .. } = settings;
        let permit = self.try_acquire().filter(|_| !is_suspect);
        let mut candidates = policy.queues_for_requests(queue, *declares);
        if let Some(delay_queue) = choose(policy, &candidates, delay, permit.is_some())
            && *declares
            && !policy.delay_queues(queue).contains(delay_queue)
            && !self.delay_queues.declare(client, queue, delay_queue).await
        {
            candidates = policy.queues_for_requests(queue, false);
        }
        match choose(policy, &candidates, delay, permit.is_some()) {
            Some(delay_queue) => Wait::InBroker(delay_queue.clone()),
            None if is_suspect => Wait::InConsumer(Duration::ZERO),
            None => Wait::InConsumer(sleep(cx, delay.min(MAX_WAIT_IN_CONSUMER)).await),
        }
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

/// The longest of the `sorted` queues that fits into `delay`. If none does, and the consumer has no room
/// for the message, the shortest makes it late instead of blocking others. A delay that the policy would
/// wait in the consumer is made at most [`HOLD`] late, because its shortest queue can take hours.
fn choose<'a>(
    policy: &RetryPolicy,
    sorted: &'a [DelayQueue],
    delay: Duration,
    has_room: bool,
) -> Option<&'a DelayQueue> {
    // Each return takes a moment. Without this margin, the last hour of five would need a dozen queues.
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
