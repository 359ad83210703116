//! The workers that take deliveries through the handler's stages.
//!
//! A worker has one of the consumer's concurrency slots. When its delivery only waits for the broker or
//! for a delay, it gives the slot to a new worker, and ends after that delivery.

use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
    time::{Duration, UNIX_EPOCH},
};

use futures_util::FutureExt as _;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::Instrument as _;

use super::{
    dispatch::{Admission, SpawnWorker, TIME_SLICE, Task},
    overlap::Overlap,
    settle::{Rest, Slot},
    shared::{Shared, Unsettled},
    token::AckToken,
};
use crate::{
    consume::failures_queue::reported_verdict,
    handler::{Attempt, DeliverySource, InFlight, Job, NextTransaction, Received, Verdict},
    topology::RETRY_EXCHANGE,
    transport::{Delivery, Settler},
    util::BoxFuture,
};

/// The delay before a delivery runs again after a panic outside the handler.
const AFTER_PANIC: Duration = Duration::from_secs(5);

impl Shared {
    pub(crate) fn dispatch(self: &Arc<Self>, task: Task) {
        if task.delivery.exchange == *RETRY_EXCHANGE {
            self.cx.meter.returned();
        }
        self.spawn(self.dispatcher.add(task));
    }

    /// Resumes a halted lane, and returns whether there was one.
    pub(crate) fn resume_key(self: &Arc<Self>, key: &str) -> bool {
        self.dispatcher.resume(key).map(|spawn| self.spawn(spawn)).is_some()
    }

    pub(super) fn spawn(self: &Arc<Self>, spawn: SpawnWorker) {
        if spawn == SpawnWorker::No {
            return;
        }
        let worker = Arc::clone(self).work();
        match &self.executor {
            Some(executor) => executor.add(self.cx.tasks.track_future(worker)),
            None => drop(self.cx.tasks.spawn(worker)),
        }
    }

    pub(crate) fn read(&self, delivery: Delivery) -> Received {
        let clock = self.cx.client.clock();
        if let Some(failures) = &self.settings.reads_failures {
            return failures.read(delivery, clock);
        }
        let queue = self.settings.subscription.as_ref().unwrap_or(&self.cx.queue);
        let mut received = Received::read(delivery, Arc::clone(queue), clock);
        received.expires_at = received.read_expiry();
        received
    }

    /// The verdict on a message that no handler is to get.
    pub(super) fn preset_verdict(
        &self,
        received: &Received,
        admission: &Admission,
    ) -> Option<Verdict> {
        if let Admission::Refused(reason) = admission {
            return Some(Verdict::Fatal(reason.clone()));
        }
        let skipped = self.skip_list.verdict(received, admission.key());
        skipped.or_else(|| match &self.settings.reads_failures {
            Some(failures) => failures.verdict(received),
            None => reported_verdict(received),
        })
    }

    /// Handles deliveries until none is ready, or until one releases this worker's slot.
    async fn work(self: Arc<Self>) {
        self.dispatcher.worker_started();
        // On tokio's clock, so that a test with a paused clock schedules its workers repeatably.
        let mut slice = Instant::now();
        let mut next_transaction = None;
        while let Some((task, spawn)) = self.next_task().await {
            let transaction = next_transaction.take().filter(|_| task.is_expected);
            let Task { delivery, settler, admission, retry, follows_failed_batch, .. } = task;
            if spawn == SpawnWorker::Yes {
                self.spawn(spawn);
                yield_to_queue().await;
            }
            if !settler.is_open() {
                self.dispatcher.done(&admission);
                continue;
            }
            let mut received = self.read(delivery);
            if task.is_expired {
                received.expires_at = Some(UNIX_EPOCH);
            }
            let attempts = retry.map_or(1, |retry| retry.restore(&mut received));
            let received = Arc::new(received);
            let running = Running {
                slot: Slot::new(&self),
                token: self.token(&settler, &received, &admission),
                overlap: Overlap::new(&self.settings, transaction),
            };
            let job = Job { attempts, follows_failed_batch, ..Job::new(&self.cx, &running) };
            running.overlap.run(pin!(running.process(job))).await;
            if running.slot.is_released() {
                // The key's next delivery is ready now, and no worker may be left to take it.
                if admission.key().is_some() {
                    self.spawn(self.dispatcher.reserve_worker());
                }
                return;
            }
            next_transaction = running.overlap.into_next();
            if slice.elapsed() >= TIME_SLICE {
                tokio::task::yield_now().await;
                slice = Instant::now();
            }
        }
    }

    /// Waits for the rate limit, then takes a task. Without one, the worker's slot is free. A batch
    /// consumer first runs batches until a task has to run alone.
    async fn next_task(self: &Arc<Self>) -> Option<(Task, SpawnWorker)> {
        if let Some(processor) = self.settings.feed.batch_processor()
            && !Box::pin(self.run_batches(processor)).await
        {
            return None;
        }
        match &self.settings.rate_limit {
            Some(limit) => self.take_at_rate(limit).await,
            None => self.dispatcher.take(),
        }
    }
}

/// A delivery that a worker handles by itself.
struct Running<'a> {
    slot: Slot<'a>,
    token: AckToken<'a>,
    overlap: Overlap,
}

impl Running<'_> {
    fn unsettled(&self) -> Unsettled<'_> {
        let Self { slot, token, .. } = self;
        Unsettled { consumer: slot.consumer, token, received: token.delivered }
    }

    /// Runs attempts until the delivery leaves this worker.
    async fn process(&self, mut job: Job<'_>) {
        let (consumer, token) = (self.slot.consumer, &self.token);
        let mut from_discipline = None;
        if let Some(diversion) = consumer.discipline.divert(self.unsettled(), &job) {
            from_discipline = diversion.await;
            if from_discipline.is_none() {
                return consumer.dispatcher.done(token.admission);
            }
        }
        let preset_verdict = || consumer.preset_verdict(token.delivered, token.admission);
        let mut preset = preset_verdict().or(from_discipline);
        let mut delivered = Arc::clone(token.delivered);
        let in_flight = InFlight::new(job.cx);
        let mut retrying = None;
        let rest = loop {
            let attempted = AssertUnwindSafe(pin!(self.attempt(&mut job, &delivered, preset)))
                .catch_unwind()
                .await;
            preset = match attempted {
                Ok(Rest::InSlot(retry)) => {
                    retrying.get_or_insert_with(|| job.cx.retrying.token());
                    Box::pin(retry.wait(&mut job, &mut delivered)).await
                }
                Ok(rest) => break rest,
                Err(_) if Box::pin(self.keeps_after_panic()).await => preset_verdict(),
                Err(_) => break Rest::Nothing,
            };
        };
        drop((in_flight, retrying));
        match rest {
            Rest::InLane(halt) => Box::pin(self.slot.wait_in_lanes(&[(token, halt)])).await,
            _ => consumer.dispatcher.done(token.admission),
        }
    }

    /// A `preset` verdict takes the place of the handler.
    async fn attempt(
        &self,
        job: &mut Job<'_>,
        delivered: &Arc<Received>,
        mut preset: Option<Verdict>,
    ) -> Rest {
        let Shared { processor, settings, timed_out, .. } = &**self.slot.consumer;
        if let Some(reader) = settings.feed.reader() {
            reader.begin_decoding(&self.token);
        }
        if preset.is_none()
            && let Some(attempts) = timed_out.take(delivered)
        {
            (preset, job.attempts) = (Some(Verdict::broker_timeout()), attempts);
        }
        let mut attempt = Attempt::begin(job, delivered);
        let span = attempt.span();
        let run = async move {
            let verdict = match preset {
                Some(verdict) => verdict,
                None => processor.attempt(&mut attempt).await,
            };
            self.slot.settle(&self.token, &mut attempt.end(verdict)).await
        };
        pin!(run).instrument(span).await
    }

    /// The stages catch a handler's panic, so this one is from elsewhere, such as a tracing layer. Neither
    /// the worker nor the delivery may be lost, so the handler may run twice.
    async fn keeps_after_panic(&self) -> bool {
        let delivery = self.unsettled();
        tracing::error!(queue = %delivery.cx().queue, "a settlement panicked");
        !delivery.consumer.take_withdrawn(&self.token)
            && self.token.is_unsettled()
            && delivery.consumer.discipline.postpone(delivery, AFTER_PANIC, None).await
            && self.token.is_open()
    }
}

impl DeliverySource for Running<'_> {
    fn is_open(&self) -> bool {
        self.token.is_open()
    }

    fn settler(&self) -> Option<Arc<dyn Settler>> {
        Some(Arc::clone(self.token.settler))
    }

    fn set_precedes_shutdown(&self, precedes: bool) {
        self.token.precedes_shutdown.store(precedes, Relaxed);
    }

    fn release_slot(&self) {
        self.slot.release();
    }

    fn try_reserve_wait(&self) -> Option<TaskTrackerToken> {
        self.slot.consumer.try_reserve_wait()
    }

    fn take_transaction(&self) -> Option<NextTransaction> {
        self.overlap.take_transaction()
    }

    fn expects_next(&self) -> bool {
        self.overlap.is_on() && self.slot.consumer.dispatcher.expect_next(self.token.admission)
    }

    fn pass_on(&self, next: NextTransaction) {
        self.overlap.pass_on(next);
    }

    fn hand_over(&self) -> BoxFuture<'_, ()> {
        self.slot.consumer.discipline.hand_over(self.unsettled())
    }

    fn timed_out(&self, received: &Received, attempts: u32) {
        self.slot.consumer.timed_out.insert(received, attempts);
    }
}

/// Lets a worker that was just spawned start, without depending on it.
///
/// tokio runs that worker next on this thread, where its handler may block. tokio's own `yield_now` would
/// leave this task waiting behind it. This puts it into the run queue, from which other threads can steal it.
pub(super) async fn yield_to_queue() {
    let mut yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
