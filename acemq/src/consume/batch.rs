//! Collecting deliveries into batches and running them. See [`crate::handler::BatchPipeline`].

use std::{panic::AssertUnwindSafe, sync::Arc};

use futures_util::FutureExt as _;
use tokio::{sync::Notify, time::timeout};

use super::{
    dispatch::{BatchStep, SpawnWorker, Task},
    order::OrderKey,
    settings::Batching,
    settle::AckToken,
    shared::Shared,
    worker::yield_to_queue,
};
use crate::handler::{Job, Member, Received, Settle, Source, Verdict};

impl Shared {
    /// Returns `true` when a task has to run alone, and `false` when the worker's slot is free.
    pub(super) async fn run_batches(self: &Arc<Self>, batching: &Batching) -> bool {
        loop {
            let size = match self.dispatcher.next_batch_step() {
                BatchStep::Collect(changed) => self.collect(batching, &changed).await,
                BatchStep::RunAlone => return true,
                BatchStep::Retire => return false,
            };
            let (tasks, spawn) = self.dispatcher.take_batch(size);
            if spawn == SpawnWorker::Yes {
                self.spawn(spawn);
                yield_to_queue().await;
            }
            let unsettled = self.run_batch(batching, tasks).await;
            self.dispatcher.run_alone(unsettled);
            self.spawn(self.dispatcher.reserve_worker());
            // The connection task may need this thread to write the acks.
            tokio::task::yield_now().await;
        }
    }

    /// Waits for the batch to fill and for the rate limit. Returns how many tasks to take.
    async fn collect(&self, batching: &Batching, changed: &Notify) -> usize {
        let size = usize::from(batching.size);
        let filled = async {
            while self.dispatcher.is_batch_filling(size) {
                changed.notified().await;
            }
        };
        if !batching.wait.is_zero() {
            self.cx.lifecycle.abort.run_until_cancelled(timeout(batching.wait, filled)).await;
        }
        let Some(limit) = &self.settings.rate_limit else { return size };
        let len = self.dispatcher.batch_len(size);
        // A single task runs alone, and counts against the rate limit then.
        if len > 1 {
            self.cx.sleep(limit.reserve(u32::try_from(len).unwrap_or(u32::MAX))).await;
        }
        len
    }

    /// Returns the tasks that have to run alone.
    async fn run_batch(&self, batching: &Batching, tasks: Vec<Task>) -> Vec<Task> {
        if tasks.len() < 2 || self.settings.breaker.as_ref().is_some_and(|it| it.is_open()) {
            return tasks;
        }
        let read =
            |Task { delivery, settler, key, .. }| (Arc::new(self.read(*delivery)), settler, key);
        let deliveries: Vec<_> = tasks.into_iter().map(read).collect();
        let sources: Vec<_> = (deliveries.iter())
            .map(|(received, settler, _)| BatchSource {
                shared: self,
                token: AckToken::new(self, &**settler, received.tag),
            })
            .collect();
        let mut members = Vec::with_capacity(sources.len());
        for ((received, settler, key), source) in deliveries.iter().zip(&sources) {
            // A message that has failed before would probably fail the batch.
            let is_risky = received.envelope.attempt() > 1 || self.timed_out.may_include(received);
            let is_rejected =
                matches!(key, OrderKey::Invalid(_)) || self.skip_list.contains(received, key);
            if settler.is_open() && !is_risky && !is_rejected {
                let job = Job { cx: &self.cx, source, offset: None, in_place: None, attempts: 1 };
                members.push(Member { job, received: Arc::clone(received) });
            }
        }
        if members.len() > 1
            && AssertUnwindSafe(batching.processor.process(&members)).catch_unwind().await.is_err()
        {
            tracing::error!(queue = %self.cx.queue, "a batch's settlement panicked");
        }
        let mut unsettled = Vec::new();
        for ((received, settler, key), source) in deliveries.iter().zip(&sources) {
            if source.token.is_unsettled() {
                unsettled.push(Task::new(
                    Box::new(received.delivery()),
                    Arc::clone(settler),
                    key.clone(),
                ));
            } else {
                self.dispatcher.done(key);
            }
        }
        unsettled
    }
}

/// Settles one member of a batch.
struct BatchSource<'a> {
    shared: &'a Shared,
    token: AckToken<'a>,
}

impl Source for BatchSource<'_> {
    fn is_open(&self) -> bool {
        self.token.is_unsettled()
    }

    fn timed_out(&self, _: &Received, _: u32) {
        self.shared.timed_out.note();
    }

    fn settle<'a>(&'a self, received: &'a Received, verdict: &'a Verdict, _: u32) -> Settle<'a> {
        let settle = self.token.settle(received, verdict);
        if let Settle::Done(settlement) = settle {
            self.shared.outcomes.record(settlement);
        }
        settle
    }
}
