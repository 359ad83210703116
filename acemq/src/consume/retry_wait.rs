//! Chooses between waiting in the consumer and in a delay queue, so that a retry does not block
//! healthy messages.
//!
//! A message that waits in the consumer is unacknowledged and occupies the prefetch. A quarter of
//! the prefetch may wait like that, and further retries overflow to delay queues.

use std::{
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};

use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::settings::Settings;
use crate::{
    handler::HandlerContext,
    retry::{RetryPolicy, Wait},
    topology::OnDemandDelayQueues,
    util::sync::Mutex,
};

/// The longest that a retry beyond that quarter may occupy the prefetch.
pub(super) const HOLD: Duration = Duration::from_secs(1);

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
        Some(self.waiting.token()).filter(|_| self.waiting.len() <= share)
    }

    /// Waits after a failed `attempt`, or returns the delay queue that does. `requested` is the
    /// handler's `retry_after`. A suspect does not wait here, because it holds up the consumer.
    pub(super) async fn wait(
        &self,
        cx: &HandlerContext,
        settings: &Settings,
        attempt: u32,
        requested: Option<Duration>,
        is_suspect: bool,
    ) -> Wait {
        let Settings { client, queue, policy, declares, .. } = settings;
        let plan = |policy: &RetryPolicy, may_declare| match requested {
            Some(delay) => policy.with_delay(queue, delay, may_declare).wait(queue, 1),
            None => policy.wait(queue, attempt),
        };
        let is_outage = self.count_failure(cx.counters.read().acknowledged) > OUTAGE;
        let mut wait = plan(policy, *declares);
        if let (Some(_), Wait::InBroker(delay_queue)) = (requested, &wait)
            && !policy.delay_queues(queue).contains(delay_queue)
            && !self.delay_queues.declare(client, queue, delay_queue).await
        {
            wait = plan(policy, false);
        }
        let Wait::InConsumer(delay) = wait else { return wait };
        if is_suspect || delay.is_zero() {
            return Wait::InConsumer(Duration::ZERO);
        }
        let permit = self.try_acquire();
        if permit.is_none()
            && *declares
            && let Wait::InBroker(delay_queue) = plan(&policy.overflowing(), true)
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

    /// Returns the number of failures since the last success.
    fn count_failure(&self, acknowledged: u64) -> u32 {
        let mut failures = self.failures.lock();
        let before = if failures.0 == acknowledged { failures.1 } else { 0 };
        *failures = (acknowledged, before.saturating_add(1));
        failures.1
    }
}
