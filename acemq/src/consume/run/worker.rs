//! The workers that take deliveries through the handler's stages.
//!
//! A worker has one of the consumer's concurrency slots. When its delivery only waits for the broker or
//! for a delay, it gives the slot to a new worker, and ends after that delivery.

use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::{Duration, UNIX_EPOCH},
};

use futures_util::FutureExt as _;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    dispatch::{Admission, SpawnWorker, TIME_SLICE, Task},
    halt::Backoff,
    overlap::Overlap,
    shared::{InPlace, Shared, Unsettled},
    token::AckToken,
};
use crate::{
    consume::failures_queue::reported_verdict,
    handler::{self, DeliverySource, Job, NextTransaction, Received, Settle, Verdict, count},
    interceptor::Settlement,
    transport::{Delivery, Settler},
    util::BoxFuture,
};

/// The delay before a delivery runs again after a panic outside the handler.
const AFTER_PANIC: Duration = Duration::from_secs(5);

impl Shared {
    pub(crate) fn dispatch(self: &Arc<Self>, task: Task) {
        self.spawn(self.dispatcher.add(task));
    }

    /// Runs a held delivery again, unless its lane was resumed or cleared meanwhile.
    pub(crate) fn end_backoff(self: &Arc<Self>, backoff: &Backoff) {
        self.spawn(self.dispatcher.end_backoff(backoff).unwrap_or(SpawnWorker::No));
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
            let Task { delivery, settler, admission, isolation, progress, .. } = task;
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
            let failures = progress.map_or(0, |progress| progress.restore(&mut received));
            let received = Arc::new(received);
            let mut slot = WorkerSlot {
                shared: &self,
                token: self.token(&settler, &received, &admission, isolation),
                in_place: self.discipline.in_place(&admission),
                follows_failed_batch: task.follows_failed_batch,
                released: AtomicBool::new(false),
                overlap: Overlap::new(&self.settings, transaction),
            };
            slot.overlap.run(pin!(slot.process(failures.saturating_add(1)))).await;
            match slot.token.halt.take() {
                None => self.dispatcher.done(&admission),
                Some(halt) => {
                    if halt.hold.delay().is_some() {
                        slot.release_slot();
                    }
                    self.discipline.after_hold(slot.unsettled(), halt).await;
                }
            }
            if slot.released.into_inner() {
                // The key's next delivery is ready now, and no worker may be left to take it.
                if admission.key().is_some() {
                    self.spawn(self.dispatcher.reserve_worker());
                }
                return;
            }
            next_transaction = slot.overlap.into_next();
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

impl<'a> Unsettled<'a> {
    /// Acknowledges a message that has ended well, and leaves any other to the discipline.
    pub(super) fn settle(self, verdict: &'a Verdict, attempts: u32) -> Settle<'a> {
        let Self { consumer, token, received } = self;
        let Shared { cx, discipline, outcomes, streak, .. } = &**consumer;
        match verdict {
            Verdict::Accepted => {
                streak.record_success(cx, &received.envelope);
                discipline.record_success(consumer);
            }
            Verdict::Duplicate => count(&cx.counters.duplicates),
            Verdict::RequestExpired => {}
            // The redelivery gets its own attempt, so there is nothing to wait for.
            Verdict::Failed(..) | Verdict::Snoozed(..) if !token.is_open() => {
                return Settle::Done(Settlement::Returned);
            }
            _ => return self.settle_by_discipline(verdict, attempts),
        }
        let settlement = token.ack(Settlement::Acknowledged);
        outcomes.record(settlement);
        Settle::Done(settlement)
    }

    fn settle_by_discipline(self, verdict: &'a Verdict, attempts: u32) -> Settle<'a> {
        let Shared { cx, discipline, outcomes, streak, .. } = &**self.consumer;
        let settle = discipline.settle(self, verdict, attempts);
        // The discipline reports the health of a message that it holds.
        match verdict {
            _ if self.token.halt.get().is_some() => {}
            Verdict::Failed(reason, delay) => {
                streak.record_failure(cx, &self.received.envelope, reason, *delay);
            }
            Verdict::Mismatch(reason) => outcomes.record_mismatch(reason),
            _ => {}
        }
        match settle {
            Settle::Done(settlement) => Settle::Done(settlement),
            Settle::Pending(settling) => {
                Settle::Pending(Box::pin(settling.inspect(|it| outcomes.record(*it))))
            }
        }
    }
}

/// A worker's concurrency slot while it handles one delivery.
struct WorkerSlot<'a> {
    shared: &'a Arc<Shared>,
    token: AckToken<'a>,
    in_place: Option<InPlace>,
    follows_failed_batch: bool,
    /// Whether another worker has the slot now, so that this one has to end.
    released: AtomicBool,
    overlap: Overlap,
}

impl WorkerSlot<'_> {
    fn unsettled(&self) -> Unsettled<'_> {
        Unsettled { consumer: self.shared, token: &self.token, received: self.token.delivered }
    }

    async fn process(&self, attempts: u32) {
        let Shared { cx, processor, settings, discipline, .. } = &**self.shared;
        let AckToken { settler, delivered, admission, is_isolated, .. } = self.token;
        let mut from_inbox = None;
        if let Some(diverting) = discipline.divert(self.unsettled()) {
            from_inbox = Box::pin(self.ask_inbox(attempts)).await;
            if from_inbox.is_none() {
                self.release_slot();
                return diverting.await;
            }
        }
        // A pause nacks what waits for the reader. Only its discipline may requeue an isolated delivery.
        if let Some(reader) = settings.feed.reader().filter(|_| !is_isolated) {
            reader.begin_decoding(settler, delivered.tag);
        }
        loop {
            let preset =
                self.shared.preset_verdict(delivered, admission).or_else(|| from_inbox.take());
            let in_place = self.in_place.map(|in_place| in_place.policy);
            let job = Job { cx, source: self, offset: None, in_place, attempts };
            let handle = handler::handle(&**processor, job, Arc::clone(delivered), preset);
            if AssertUnwindSafe(handle).catch_unwind().await.is_ok() {
                return;
            }
            // The stages catch a handler's panic, so this one is from elsewhere, such as a tracing layer.
            // Neither the worker nor the delivery may be lost, so the handler may run twice.
            tracing::error!(queue = %cx.queue, "a settlement panicked");
            let is_ours = !self.is_withdrawn()
                && self.token.is_unsettled()
                && self.token.halt.get().is_none();
            if !(is_ours && self.unsettled().postpone(AFTER_PANIC, None).await && self.is_open()) {
                return;
            }
        }
    }

    /// The verdict that ends a long wait early, as when a duplicate has been handled meanwhile. The inbox
    /// may have forgotten that by the end of the wait.
    async fn ask_inbox(&self, attempts: u32) -> Option<Verdict> {
        let Shared { cx, processor, discipline, .. } = &**self.shared;
        processor.retention().filter(|kept| discipline.outwaits(self.token.delivered, *kept))?;
        let job = Job { cx, source: self, offset: None, in_place: None, attempts };
        match processor.probe(&job, self.token.delivered).await {
            Verdict::Accepted | Verdict::InProgress => None,
            verdict => Some(verdict),
        }
    }

    /// Whether a pause has nacked this delivery before its reader took it. Ask before settling it.
    fn is_withdrawn(&self) -> bool {
        let AckToken { settler, delivered, .. } = self.token;
        let reader = self.shared.settings.feed.reader();
        let is_withdrawn =
            reader.is_some_and(|reader| reader.take_withdrawn(settler, delivered.tag));
        if is_withdrawn {
            self.token.mark_used();
        }
        is_withdrawn
    }
}

impl DeliverySource for WorkerSlot<'_> {
    fn is_open(&self) -> bool {
        self.token.is_open()
    }

    fn settler(&self) -> Option<Arc<dyn Settler>> {
        Some(Arc::clone(self.token.settler))
    }

    fn is_isolated(&self) -> bool {
        self.token.is_isolated
    }

    fn set_precedes_shutdown(&self, precedes: bool) {
        self.token.precedes_shutdown.store(precedes, Relaxed);
    }

    fn release_slot(&self) {
        if !self.released.swap(true, Relaxed) {
            self.shared.spawn(self.shared.dispatcher.release_slot());
        }
    }

    /// A snooze can last for hours, so it never keeps the slot.
    fn holds(&self, verdict: &Verdict) -> bool {
        self.in_place.is_some_and(|it| !it.keeps_slot) || matches!(verdict, Verdict::Snoozed(..))
    }

    fn try_reserve_wait(&self) -> Option<TaskTrackerToken> {
        self.shared.try_reserve_wait()
    }

    fn settle<'a>(
        &'a self,
        received: &'a Received,
        verdict: &'a Verdict,
        attempts: u32,
    ) -> Settle<'a> {
        if self.is_withdrawn() {
            return Settle::Done(Settlement::Returned);
        }
        let settle = Unsettled { received, ..self.unsettled() }.settle(verdict, attempts);
        if matches!(settle, Settle::Pending(_)) {
            self.release_slot();
        }
        settle
    }

    fn take_transaction(&self) -> Option<NextTransaction> {
        self.overlap.take_transaction()
    }

    fn expects_next(&self) -> bool {
        self.overlap.is_on() && self.shared.dispatcher.expect_next(self.token.admission)
    }

    fn pass_on(&self, next: NextTransaction) {
        self.overlap.pass_on(next);
    }

    fn hand_over(&self) -> BoxFuture<'_, ()> {
        self.shared.discipline.hand_over(self.unsettled())
    }

    fn follows_failed_batch(&self) -> bool {
        self.follows_failed_batch
    }

    fn timed_out(&self, received: &Received, attempts: u32) {
        self.shared.timed_out.insert(received, attempts);
    }

    fn take_timed_out(&self, received: &Received) -> Option<u32> {
        self.shared.timed_out.take(received)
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
