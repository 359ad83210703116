//! The workers that take deliveries through the handler pipeline.

use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use futures_util::FutureExt as _;

use super::{
    control::Control,
    dispatch::{Dispatcher, Halt, SpawnWorker, Task},
    order::OrderKey,
    settings::Settings,
    settle::AckToken,
};
use crate::{
    handler::{
        self, HandlerContext, Job, OnFailure, Processor, Received, Settle, Settlement, Source,
        Then, Verdict,
    },
    transport::{Delivery, Settler},
};

/// How long a worker runs before it yields. Tasks that it has woken, such as the connection, may be
/// waiting for its thread.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// The delay before requeueing after a panic outside the handler. Each requeue counts against a
/// quorum queue's delivery limit.
const AFTER_PANIC: Duration = Duration::from_secs(5);

/// The state of one consumer, shared by its workers, supervisor and handle.
pub(super) struct Workers {
    pub(super) cx: HandlerContext,
    pub(super) settings: Settings,
    pub(super) processor: Arc<dyn Processor>,
    pub(super) dispatcher: Dispatcher,
    pub(super) control: Control,
    pub(super) is_group_member: bool,
    /// Whether the consumer closed before the broker had taken its last acks.
    pub(super) flush_timed_out: AtomicBool,
}

impl Workers {
    pub(super) fn spawn(self: &Arc<Self>, spawn: SpawnWorker) {
        if spawn == SpawnWorker::Yes {
            self.cx.tasks.spawn(Arc::clone(self).worker_loop());
        }
    }

    pub(super) fn read(&self, delivery: Delivery) -> Received {
        Received::read(delivery, Arc::clone(&self.cx.queue), self.cx.client.clock())
    }

    /// Handles deliveries until none is ready, or until one releases this worker's slot.
    async fn worker_loop(self: Arc<Self>) {
        self.dispatcher.worker_started();
        let mut slice = std::time::Instant::now();
        while let Some((Task { delivery, settler, key }, spawn)) = self.dispatcher.take() {
            if spawn == SpawnWorker::Yes {
                self.spawn(spawn);
                yield_to_queue().await;
            }
            if !settler.is_open() {
                self.dispatcher.done(&key);
                continue;
            }
            let received = Arc::new(self.read(delivery));
            let slot = WorkerSlot::new(&self, &settler, &key, received.tag);
            slot.process(&received).await;
            match slot.halt.into_inner() {
                Some(halt) if self.settings.is_partition() => self.control.halt(halt),
                Some(_) => {}
                None => self.dispatcher.done(&key),
            }
            if slot.released.into_inner() {
                if matches!(key, OrderKey::Key(_)) {
                    // The key's next delivery is ready now.
                    self.spawn(self.dispatcher.reserve_worker());
                }
                return;
            }
            if slice.elapsed() >= TIME_SLICE {
                tokio::task::yield_now().await;
                slice = std::time::Instant::now();
            }
        }
    }
}

/// A worker's concurrency slot while it handles one delivery.
struct WorkerSlot<'a> {
    workers: &'a Arc<Workers>,
    settler: &'a Arc<dyn Settler>,
    key: &'a OrderKey,
    token: AckToken<'a>,
    /// Whether another worker has the slot now, so that this one has to end.
    released: AtomicBool,
    halt: OnceLock<Arc<Halt>>,
}

impl<'a> WorkerSlot<'a> {
    fn new(
        workers: &'a Arc<Workers>,
        settler: &'a Arc<dyn Settler>,
        key: &'a OrderKey,
        tag: u64,
    ) -> Self {
        let Workers { cx, settings, processor, .. } = &**workers;
        let used = AtomicBool::new(false);
        let token =
            AckToken { cx, settings, processor: &**processor, settler: &**settler, tag, used };
        Self {
            workers,
            settler,
            key,
            token,
            released: AtomicBool::new(false),
            halt: OnceLock::new(),
        }
    }

    async fn process(&self, received: &Arc<Received>) {
        let Workers { cx, processor, .. } = &**self.workers;
        loop {
            let job =
                Job { cx, source: self, offset: None, in_place: self.on_failure(), attempts: 1 };
            let preset = match self.key {
                OrderKey::Invalid(reason) => Some(Verdict::Rejected(reason.clone())),
                OrderKey::Unordered | OrderKey::Key(_) => None,
            };
            let handle = handler::handle(&**processor, job, Arc::clone(received), preset);
            if AssertUnwindSafe(handle).catch_unwind().await.is_ok() {
                return;
            }
            // A tracing layer, for example. Neither the worker nor the delivery may be lost.
            tracing::error!(queue = %cx.queue, "a settlement panicked");
            let is_held = self.token.is_unsettled() && self.halt.get().is_none();
            if !(is_held && self.token.keep_after(AFTER_PANIC).await && self.is_open()) {
                return;
            }
        }
    }

    fn on_failure(&self) -> Option<OnFailure> {
        matches!(self.key, OrderKey::Key(_))
            .then(|| self.workers.settings.on_failure.unwrap_or_default())
    }

    /// Holds the delivery, and all later ones with its key, until the key is resumed.
    fn halt(&self, key: &str, received: &Received, attempts: u32, reason: &str) -> Settlement {
        let cx = &self.workers.cx;
        let (message_id, reason) = (received.envelope.id().to_owned(), reason.to_owned());
        let halt = Arc::new(Halt { message_id, attempts, reason, _gauged: cx.meter.halted() });
        let (settler, delivery) = (Arc::clone(self.settler), received.delivery());
        let task = Task { delivery, settler, key: self.key.clone() };
        if !self.workers.dispatcher.halt(task, Arc::clone(&halt)) {
            return Settlement::Returned;
        }
        let halt = self.halt.get_or_init(|| halt);
        tracing::warn!(
            queue = %cx.queue, key, message_id = halt.message_id, attempts, reason = halt.reason,
            "a message failed; its key or partition is halted until resumed"
        );
        Settlement::Halted
    }
}

impl Source for WorkerSlot<'_> {
    fn is_open(&self) -> bool {
        self.settler.is_open()
    }

    fn release_slot(&self) {
        if !self.released.swap(true, Ordering::Relaxed) {
            self.workers.spawn(self.workers.dispatcher.release_slot());
        }
    }

    fn settle<'a>(
        &'a self,
        received: &'a Received,
        verdict: &'a Verdict,
        attempts: u32,
    ) -> Settle<'a> {
        if let (Verdict::Failed(reason), OrderKey::Key(key)) = (verdict, self.key)
            && self.on_failure().is_some_and(|on_failure| on_failure.then == Then::Stop)
        {
            return Settle::Done(self.halt(key, received, attempts, reason));
        }
        let settle = self.token.settle(received, verdict);
        if matches!(settle, Settle::Pending(_)) {
            self.release_slot();
        }
        settle
    }
}

/// Yields to the run queue, from which other threads can steal this task. After tokio's own
/// `yield_now`, the worker just spawned could block this thread and this task with it.
async fn yield_to_queue() {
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
