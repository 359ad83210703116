//! Collecting deliveries into batches.

use std::{sync::Arc, time::Duration};

use tokio::{sync::Notify, time::timeout};

use super::{
    batch_size::MAX_SIZE,
    dispatch::{BatchStep, SpawnWorker},
    members::run_batch,
    settings::Feed,
    settle::Slot,
    shared::Shared,
    worker::yield_to_queue,
};
use crate::handler::BatchProcessor;

/// How long a message waits for others if a test's faults ask for a batch.
const INJECTED_WAIT: Duration = Duration::from_millis(20);

impl Shared {
    /// Returns `true` when a task has to run alone, and `false` when the worker's slot is free.
    pub(super) async fn run_batches(self: &Arc<Self>, processor: &dyn BatchProcessor) -> bool {
        loop {
            let Some((size, wait)) = self.plan() else { return true };
            let size = match self.dispatcher.next_batch_step() {
                BatchStep::Collect(changed) => self.collect(size, wait, &changed).await,
                BatchStep::RunAlone => return true,
                BatchStep::Retire => return false,
            };
            let (mut tasks, spawn) = self.dispatcher.take_batch(size);
            if spawn == SpawnWorker::Yes {
                self.spawn(spawn);
                yield_to_queue().await;
            }
            let slot = Slot::new(self);
            if tasks.len() > 1 {
                run_batch(&slot, processor, tasks).await;
            } else {
                tasks.iter_mut().for_each(|task| task.left_batch = true);
                self.dispatcher.put_back(tasks);
            }
            self.spawn(self.dispatcher.reserve_worker());
            if slot.is_released() {
                return false;
            }
            // The connection task may need this thread to write the acks.
            tokio::task::yield_now().await;
        }
    }

    /// The size of the next batch and its time to fill, or `None` if the next task runs alone.
    fn plan(&self) -> Option<(usize, Duration)> {
        if self.settings.rate_limit.is_some() && self.next_time_left().is_zero() {
            return None;
        }
        if let Feed::Batches { size, wait, .. } = self.settings.feed {
            return Some((size.into(), wait));
        }
        let ready = self.dispatcher.ready_len();
        let broker = self.cx.client.memory_broker();
        if ready > 0 && broker.is_some_and(|broker| broker.injects_batch(&self.cx.queue)) {
            return Some((MAX_SIZE.into(), INJECTED_WAIT));
        }
        let size = self.batch_size.lock().next(ready, self.settings.concurrency);
        (size > 1).then_some((size, Duration::ZERO))
    }

    /// Waits for the batch to fill and for the rate limit. Returns how many tasks to take.
    async fn collect(&self, size: usize, wait: Duration, changed: &Notify) -> usize {
        let filled = async {
            while self.dispatcher.is_batch_filling(size) {
                changed.notified().await;
            }
        };
        if !wait.is_zero() {
            self.cx.lifecycle.abort.run_until_cancelled(timeout(wait, filled)).await;
        }
        let Some(limit) = &self.settings.rate_limit else { return size };
        let len = self.dispatcher.batch_len(size);
        // A single task runs alone, and counts against the rate limit then.
        if len > 1 && !self.wait_for_start(limit, u32::try_from(len).unwrap_or(u32::MAX)).await {
            return 0;
        }
        len
    }
}
