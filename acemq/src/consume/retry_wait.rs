//! Where a failed message waits, so that it does not hold up healthy ones.
//!
//! A message that waits in the consumer is unacknowledged and occupies the prefetch. A quarter of
//! the prefetch may wait like that, and further retries overflow to delay queues.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};

use super::{settings::Settings, shared::Shared};
use crate::{
    error::Result,
    retry::{RetryPolicy, Rung, Wait},
    sync::Mutex,
    topology::declare_delay_queue,
};

/// The longest that a message occupies the prefetch outside the quarter.
pub(super) const HOLD: Duration = Duration::from_secs(1);

/// More failures in a row than this are an outage.
const OUTAGE: u32 = 20;

#[derive(Default)]
pub(super) struct RetryWaits {
    waiting: AtomicU16,
    /// The number of acks at the last failure, and the failures since that number changed.
    failures: Mutex<(u64, u32)>,
    /// The delay queues that were declared on first use. Locked during a declaration, so that
    /// concurrent retries share it.
    declared: tokio::sync::Mutex<HashMap<String, Rung>>,
}

/// A place in the quarter of the prefetch.
pub(super) struct WaitPermit<'a>(&'a AtomicU16);

impl Drop for WaitPermit<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Shared {
    pub(super) fn try_acquire_wait(&self) -> Option<WaitPermit<'_>> {
        let share = self.settings.capped(self.control.desired().prefetch) / 4;
        let waiting = &self.retry_waits.waiting;
        let acquire = |count| (count < share).then(|| count + 1);
        waiting.fetch_update(Ordering::Relaxed, Ordering::Relaxed, acquire).ok()?;
        Some(WaitPermit(waiting))
    }

    /// Waits after a failed `attempt`, or returns the delay queue that does. `requested` is the
    /// handler's `retry_after`. A suspect does not wait here, because it holds up the consumer.
    pub(super) async fn wait_for_retry(
        &self,
        attempt: u32,
        requested: Option<Duration>,
        is_suspect: bool,
    ) -> Wait {
        let Settings { queue, policy, declares, .. } = &self.settings;
        let plan = |policy: &RetryPolicy, may_declare| match requested {
            Some(delay) => policy.with_delay(queue, delay, may_declare).wait(queue, 1),
            None => policy.wait(queue, attempt),
        };
        let is_outage = self.count_failure() > OUTAGE;
        let mut wait = plan(policy, *declares);
        if let (Some(_), Wait::InBroker(rung)) = (requested, &wait)
            && !policy.rungs(queue).contains(rung)
            && !self.declare_once(rung).await
        {
            wait = plan(policy, false);
        }
        let Wait::InConsumer(delay) = wait else { return wait };
        if is_suspect || delay.is_zero() {
            return Wait::InConsumer(Duration::ZERO);
        }
        let permit = self.try_acquire_wait();
        if permit.is_none()
            && *declares
            && let Wait::InBroker(rung) = plan(&policy.overflowing(), true)
            && self.declare_once(&rung).await
        {
            if is_outage {
                // Otherwise a whole backlog would use up its attempts within one retry schedule.
                self.cx.sleep(delay.min(HOLD)).await;
            }
            return Wait::InBroker(rung);
        }
        self.cx.sleep(delay).await;
        wait
    }

    /// Returns the number of failures since the last success.
    fn count_failure(&self) -> u32 {
        let acknowledged = self.cx.counters.read().acknowledged;
        let mut failures = self.retry_waits.failures.lock();
        let before = if failures.0 == acknowledged { failures.1 } else { 0 };
        *failures = (acknowledged, before.saturating_add(1));
        failures.1
    }

    /// Returns whether the delay queue can be used.
    async fn declare_once(&self, rung: &Rung) -> bool {
        let mut declared = self.retry_waits.declared.lock().await;
        if !declared.contains_key(&rung.name) {
            if let Err(error) = self.declare(rung).await {
                let queue = &self.cx.queue;
                tracing::warn!(%queue, %error, "failed to declare a delay queue; waiting without it");
                return false;
            }
            declared.insert(rung.name.clone(), rung.clone());
        }
        true
    }

    /// Declares `name` again if it is a delay queue that was declared on first use.
    pub(super) async fn redeclare_delay_queue(&self, name: &str) {
        let rung = self.retry_waits.declared.lock().await.remove(name);
        if let Some(rung) = rung {
            self.declare_once(&rung).await;
        }
    }

    /// The consumer's queue may have been recreated without its binding to the retry exchange.
    pub(super) async fn forget_delay_queues(&self) {
        self.retry_waits.declared.lock().await.clear();
    }

    async fn declare(&self, rung: &Rung) -> Result<()> {
        declare_delay_queue(&*self.cx.client.consuming_link().await?, &self.cx.queue, rung).await
    }
}
