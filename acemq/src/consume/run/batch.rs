//! Collecting deliveries into batches and running them.
//!
//! A batch settles only the messages that have succeeded. The others return to the dispatcher and run
//! alone, so that the failure of one message costs no other an attempt.

use std::{
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use super::{
    batch_size::MAX_SIZE,
    dispatch::{BatchStep, SpawnWorker, Task},
    settings::Feed,
    shared::{Shared, Unsettled},
    token::AckToken,
    worker::yield_to_queue,
};
use crate::handler::{BatchProcessor, DeliverySource, Job, Member, Received, Settle, Verdict};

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
            let (tasks, spawn) = self.dispatcher.take_batch(size);
            if spawn == SpawnWorker::Yes {
                self.spawn(spawn);
                yield_to_queue().await;
            }
            let unsettled = self.run_batch(processor, tasks).await;
            self.dispatcher.run_alone(unsettled);
            self.spawn(self.dispatcher.reserve_worker());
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

    /// Returns the tasks that have to run alone.
    async fn run_batch(
        self: &Arc<Self>,
        processor: &dyn BatchProcessor,
        tasks: Vec<Task>,
    ) -> Vec<Task> {
        if tasks.len() < 2 {
            return tasks;
        }
        let read = |task: Task| (Arc::new(self.read(task.delivery)), task.settler, task.admission);
        let deliveries: Vec<_> = tasks.into_iter().map(read).collect();
        let sources: Vec<_> = (deliveries.iter())
            .map(|(received, settler, admission)| BatchSource {
                shared: self,
                token: self.token(settler, received, admission, None),
                has_failed: AtomicBool::new(false),
            })
            .collect();
        let members: Vec<_> = (sources.iter().filter(|source| self.may_batch(&source.token)))
            .map(|source| Member {
                job: Job { cx: &self.cx, source, offset: None, in_place: None, attempts: 1 },
                received: Arc::clone(source.token.delivered),
            })
            .collect();
        if members.len() > 1 {
            let started = Instant::now();
            match AssertUnwindSafe(processor.process(&members)).catch_unwind().await {
                Ok(has_succeeded) => {
                    self.batch_size.lock().record(members.len(), has_succeeded, started.elapsed());
                }
                Err(_) => tracing::error!(queue = %self.cx.queue, "a batch's settlement panicked"),
            }
        }
        let mut unsettled = Vec::new();
        for BatchSource { token, has_failed, .. } in &sources {
            if token.is_unsettled() {
                let (delivery, settler) = (token.delivered.delivery(), Arc::clone(token.settler));
                let mut task = Task::new(delivery, settler, token.admission.clone());
                task.follows_failed_batch = has_failed.load(Ordering::Relaxed);
                unsettled.push(task);
            } else {
                self.dispatcher.done(token.admission);
            }
        }
        unsettled
    }

    fn may_batch(&self, token: &AckToken<'_>) -> bool {
        let received = token.delivered;
        // A message that has failed before, or whose handler is slow, would probably fail the batch.
        let is_risky = received.envelope.attempt() > 1
            || self.timed_out.may_include(received)
            || self.cx.slow_types.contains(received);
        token.is_open()
            && !is_risky
            && self.discipline.may_batch(received)
            && self.preset_verdict(received, token.admission).is_none()
            && received.check_expiry().is_ok()
    }
}

/// Settles one member of a batch.
struct BatchSource<'a> {
    shared: &'a Arc<Shared>,
    token: AckToken<'a>,
    has_failed: AtomicBool,
}

impl DeliverySource for BatchSource<'_> {
    fn is_open(&self) -> bool {
        self.token.is_unsettled()
    }

    fn record_failed_batch(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    fn timed_out(&self, _: &Received, _: u32) {
        self.shared.timed_out.note();
    }

    fn settle<'a>(&'a self, received: &'a Received, verdict: &'a Verdict, _: u32) -> Settle<'a> {
        Unsettled { consumer: self.shared, token: &self.token, received }.settle(verdict, 1)
    }
}
