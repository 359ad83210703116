//! Collecting deliveries into batches and running them.
//!
//! A batch settles only the messages that have succeeded. The others return to the dispatcher and run
//! alone, so that the failure of one message costs no other an attempt.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use tracing::Instrument as _;

use super::{
    batch_size::MAX_SIZE,
    dispatch::{BatchStep, SpawnWorker, Task},
    settings::Feed,
    settle::Slot,
    shared::{Shared, Unsettled},
    token::AckToken,
    worker::yield_to_queue,
};
use crate::{
    envelope::RETRY_AT,
    handler::{
        BatchEnd, BatchProcessor, DeliverySource, InFlight, Job, Member, MemberEnd, Received,
    },
};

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
            let slot = Slot::new(self);
            self.dispatcher.run_alone(self.run_batch(&slot, processor, tasks).await);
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

    /// Returns the tasks that have to run alone.
    async fn run_batch(
        self: &Arc<Self>,
        slot: &Slot<'_>,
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
                consumer: self,
                token: self.token(settler, received, admission),
            })
            .collect();
        let (places, members): (Vec<usize>, Vec<_>) = (sources.iter().enumerate())
            .filter_map(|(place, source)| Some((place, source.member()?)))
            .unzip();
        let mut has_failed = vec![false; sources.len()];
        let run = async {
            if members.len() < 2 {
                return;
            }
            let _in_flight = Vec::from_iter(members.iter().map(|_| InFlight::new(&self.cx)));
            let started = Instant::now();
            let BatchEnd { has_succeeded, members: ends } = processor.process(&members).await;
            self.batch_size.lock().record(members.len(), has_succeeded, started.elapsed());
            for (place, end) in places.into_iter().zip(ends) {
                has_failed[place] = matches!(end, MemberEnd::Failed);
                if let MemberEnd::Ended(ended) = end {
                    let span = ended.attempt.span();
                    slot.settle(&sources[place].token, ended).instrument(span).await;
                }
            }
        };
        if AssertUnwindSafe(run).catch_unwind().await.is_err() {
            tracing::error!(queue = %self.cx.queue, "a batch's settlement panicked");
        }
        let mut unsettled = Vec::new();
        for (BatchSource { token, .. }, has_failed) in sources.iter().zip(has_failed) {
            if token.is_unsettled() {
                let (settler, admission) = (Arc::clone(token.settler), token.admission.clone());
                let mut task = Task::new(token.delivered.delivery(), settler, admission);
                task.follows_failed_batch = has_failed;
                unsettled.push(task);
            } else {
                self.dispatcher.done(token.admission);
            }
        }
        unsettled
    }
}

/// A delivery that was taken for a batch.
struct BatchSource<'a> {
    consumer: &'a Arc<Shared>,
    token: AckToken<'a>,
}

impl BatchSource<'_> {
    /// `None` if it has to run alone.
    fn member(&self) -> Option<Member<'_>> {
        let Self { consumer, token } = self;
        let (received, job) = (token.delivered, Job::new(&consumer.cx, self));
        // A message that has failed or waited before, or whose handler is slow, would probably fail the batch.
        let is_risky = received.envelope.attempt() > 1
            || received.properties.headers.others().contains_key(RETRY_AT)
            || consumer.timed_out.may_include(received)
            || consumer.cx.slow_types.contains(received);
        let may_join = token.is_open()
            && !is_risky
            && consumer.discipline.divert(Unsettled { consumer, token, received }, &job).is_none()
            && consumer.preset_verdict(received, token.admission).is_none()
            && received.check_expiry().is_ok();
        may_join.then(|| Member { job, received: Arc::clone(received) })
    }
}

impl DeliverySource for BatchSource<'_> {
    fn is_open(&self) -> bool {
        self.token.is_unsettled()
    }

    fn timed_out(&self, _: &Received, _: u32) {
        self.consumer.timed_out.note();
    }
}
