//! The state of one running consumer, and the questions that it asks its discipline.

use std::{
    any::Any,
    future::pending,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU16, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::Fuse};
use tokio::sync::watch;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::{
    batch_size::BatchSize,
    control::{Control, DesiredState},
    dispatch::{Admission, Dispatcher},
    failure_streak::FailureStreak,
    halt::Halt,
    history::{Outcomes, TimedOut},
    reader::SingleTaskExecutor,
    settings::Settings,
    skip::SkipList,
    subscription::{Lost, Subscribed},
    token::AckToken,
};
use crate::{
    error::{ErrorKind, Result},
    handler::{
        ConsumerState, Counters, HandlerContext, OnFailure, OutputTurns, Processor, Received,
        Settle, Verdict,
    },
    interceptor::Settlement,
    runtime::Report,
    transport::{Link, Settler},
    util::{
        BoxFuture,
        sync::{Mutex, TryLockGuard},
    },
};

/// The state of one consumer, shared by its workers, supervisor and handle.
pub(crate) struct Shared {
    pub(crate) cx: HandlerContext,
    pub(crate) settings: Settings,
    pub(crate) processor: Arc<dyn Processor>,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) control: Control,
    pub(crate) timed_out: TimedOut,
    pub(crate) skip_list: SkipList,
    pub(super) discipline: Arc<dyn Discipline>,
    /// Runs the workers if the deliveries are pulled.
    pub(super) executor: Option<SingleTaskExecutor>,
    pub(super) batch_size: Mutex<BatchSize>,
    pub(super) outcomes: Outcomes,
    pub(super) streak: Arc<FailureStreak>,
    pub(super) is_group_member: bool,
    /// The prefetch in effect, which may be lower than the configured one.
    pub(super) prefetch: AtomicU16,
    /// Whether the consumer closed before the broker had taken its last acks.
    pub(super) flush_timed_out: AtomicBool,
    waiting: TaskTracker,
    unreported_acks: Option<TaskTracker>,
}

impl Shared {
    /// The members of a group share their `streak`, and have the `group`'s counters.
    pub(crate) fn new(
        settings: Settings,
        processor: Arc<dyn Processor>,
        discipline: Arc<dyn Discipline>,
        control: Control,
        (streak, group): (Arc<FailureStreak>, Option<Arc<Counters>>),
    ) -> Self {
        let Settings { client, queue, handling, .. } = &settings;
        let mut cx = HandlerContext::new(client.clone(), Arc::clone(queue), handling.clone());
        cx.output_turns = OutputTurns::new(settings.concurrency);
        let is_group_member = group.is_some();
        cx.counters = group.unwrap_or_default();
        Self {
            cx,
            processor,
            dispatcher: Dispatcher::new(settings.concurrency),
            control,
            timed_out: TimedOut::default(),
            skip_list: SkipList::from_env(queue),
            discipline,
            executor: settings.feed.reader().map(|_| SingleTaskExecutor::spawn()),
            batch_size: Mutex::default(),
            outcomes: Outcomes::default(),
            streak,
            is_group_member,
            prefetch: AtomicU16::new(0),
            flush_timed_out: AtomicBool::new(false),
            waiting: TaskTracker::new(),
            unreported_acks: client.memory_broker().map(|broker| broker.unreported_acks().clone()),
            settings,
        }
    }

    /// The discipline, for its own tasks outside the run loop.
    pub(crate) fn discipline_as<D: Discipline>(&self) -> Option<Arc<D>> {
        let discipline: Arc<dyn Any + Send + Sync> = Arc::<dyn Discipline>::clone(&self.discipline);
        discipline.downcast().ok()
    }

    pub(crate) fn watch(&self) -> Watcher<'_> {
        Watcher {
            consumer: self,
            desired: self.control.subscribe(),
            client_paused: self.cx.client.watch_paused(),
            restriction_changed: Fuse::terminated(),
        }
    }

    pub(crate) fn token<'a>(
        &'a self,
        settler: &'a Arc<dyn Settler>,
        delivered: &'a Arc<Received>,
        admission: &'a Admission,
        isolation: Option<TryLockGuard>,
    ) -> AckToken<'a> {
        AckToken {
            settler,
            delivered,
            admission,
            is_isolated: isolation.is_some(),
            halt: OnceLock::new(),
            precedes_shutdown: AtomicBool::new(false),
            isolation: Mutex::new(isolation),
            used: AtomicBool::new(false),
            unreported: self.unreported_acks.as_ref().map(|acks| (acks, OnceLock::new())),
        }
    }

    /// Lets a message wait in the consumer until the token is dropped. A waiting message occupies the
    /// prefetch, so only a quarter of it is given out, and healthy messages keep flowing.
    pub(crate) fn try_reserve_wait(&self) -> Option<TaskTrackerToken> {
        let share = usize::from(self.prefetch.load(Relaxed) / 4);
        // Counted first, so that two callers cannot both take the last place.
        let token = self.waiting.token();
        (self.waiting.len() <= share).then_some(token)
    }

    /// Whether no other message can arrive, because the held ones fill the prefetch.
    pub(crate) fn is_full_of_held(&self) -> bool {
        self.dispatcher.held() >= self.prefetch.load(Relaxed).max(1).into()
    }

    /// Whether this consumer or its client has begun to close.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.cx.client.is_closed() || self.cx.lifecycle.is_closing()
    }
}

/// Combines the user's requests with the client's pause and the discipline's restrictions.
pub(crate) struct Watcher<'a> {
    consumer: &'a Shared,
    desired: watch::Receiver<DesiredState>,
    client_paused: watch::Receiver<bool>,
    restriction_changed: Fuse<BoxFuture<'a, ()>>,
}

impl Watcher<'_> {
    pub(crate) fn current(&mut self) -> DesiredState {
        let mut desired = self.desired.borrow_and_update().clone();
        if *self.client_paused.borrow_and_update() {
            desired.suspended = Some(ConsumerState::Paused);
        }
        let Shared { settings, discipline, .. } = self.consumer;
        if let Some(limit) = &settings.rate_limit {
            desired.prefetch = desired.prefetch.min(limit.max_prefetch());
        }
        self.restriction_changed = discipline.restrict(self.consumer, &mut desired).fuse();
        desired
    }

    /// Waits until [`current`](Self::current) may return something else, or the consumer is closing.
    pub(crate) async fn changed(&mut self) {
        tokio::select! {
            biased;
            () = self.consumer.cx.lifecycle.closing.cancelled() => {}
            _ = self.desired.changed() => {}
            _ = self.client_paused.changed() => {}
            () = &mut self.restriction_changed => {}
        }
    }
}

/// The subscription that is left after a call of the supervisor, or why it was lost. With `None`, the
/// discipline has closed the channel, and the supervisor subscribes again when it may.
pub(crate) type Intake = Result<Option<Subscribed>, Lost>;

/// How a message is retried without leaving the consumer.
#[derive(Clone, Copy)]
pub(crate) struct InPlace {
    pub(crate) policy: OnFailure,
    /// Whether it waits for its retry in the handler's concurrency slot. Otherwise
    /// [`settle`](Discipline::settle) gets each failure, and holds the message in the dispatcher.
    pub(crate) keeps_slot: bool,
}

/// A delivery that a worker has taken, and that still has to be settled.
#[derive(Clone, Copy)]
pub(crate) struct Unsettled<'a> {
    pub(crate) consumer: &'a Arc<Shared>,
    pub(crate) token: &'a AckToken<'a>,
    /// The message, with any changes by interceptors.
    pub(crate) received: &'a Received,
}

impl<'a> Unsettled<'a> {
    /// Returns the message to the broker, in the way of its discipline.
    pub(crate) fn requeue(self) -> Settlement {
        // A closing consumer is about to close its channel, which requeues all deliveries in order.
        if !self.consumer.cx.lifecycle.is_closing() {
            self.consumer.discipline.requeue(self);
        }
        Settlement::Returned
    }

    /// See [`Discipline::postpone`].
    pub(crate) async fn postpone(self, wait: Duration, cause: Option<ErrorKind>) -> bool {
        self.consumer.discipline.postpone(self, wait, cause).await
    }

    pub(crate) fn cx(self) -> &'a HandlerContext {
        &self.consumer.cx
    }

    /// Sleeps and returns `true`, unless a pause or shutdown comes first and requeues the message.
    pub(crate) async fn keep_for(self, wait: Duration) -> bool {
        let is_due = self.consumer.cx.sleep(wait).await;
        if !is_due {
            self.requeue();
        }
        is_due
    }
}

/// What a consumer does about failures, and all that follows from it for its subscription.
///
/// The supervisor makes the first four calls, one at a time. Workers make the next ones concurrently,
/// and the consumer's handle the last three.
pub(crate) trait Discipline: Any + Send + Sync {
    /// Declares the queues that failed messages need, and subscribes.
    fn subscribe<'a>(
        &'a self,
        consumer: &'a Shared,
        link: &'a dyn Link,
        prefetch: u16,
        is_recovery: bool,
    ) -> BoxFuture<'a, Result<Subscribed>>;

    /// May suspend the consumer or lower its prefetch. The future resolves when that may have changed.
    fn restrict<'a>(&'a self, _: &'a Shared, _: &mut DesiredState) -> BoxFuture<'a, ()> {
        Box::pin(pending())
    }

    /// If `desired` is suspended, stops the deliveries and requeues those that no handler has started.
    /// Otherwise sets its prefetch, and dispatches deliveries until the desired state changes.
    fn apply<'a>(
        &'a self,
        consumer: &'a Arc<Shared>,
        subscribed: Subscribed,
        desired: &'a DesiredState,
        changes: &'a mut Watcher<'_>,
    ) -> BoxFuture<'a, Intake>;

    /// Waits for the running handlers, and closes the channel.
    fn close<'a>(
        &'a self,
        consumer: &'a Arc<Shared>,
        open: Option<Subscribed>,
    ) -> BoxFuture<'a, ()>;

    /// Takes a delivery that must not run now. No handler, interceptor or counter sees it.
    fn divert<'a>(&'a self, _: Unsettled<'a>) -> Option<BoxFuture<'a, ()>> {
        None
    }

    /// Whether a diverted message is in a wait that is longer than the inbox's `retention`.
    fn outwaits(&self, _: &Received, _retention: Duration) -> bool {
        false
    }

    /// Whether a message may join a batch.
    fn may_batch(&self, _: &Received) -> bool {
        true
    }

    /// `None` if a failed message leaves the consumer before its next attempt.
    fn in_place(&self, admission: &Admission) -> Option<InPlace>;

    fn record_success(&self, _: &Shared) {}

    /// Settles or holds a message that is not simply acknowledged. `attempts` counts those made in place.
    fn settle<'a>(
        &'a self,
        delivery: Unsettled<'a>,
        verdict: &'a Verdict,
        attempts: u32,
    ) -> Settle<'a>;

    /// Follows the report of an attempt after which `settle` has held the message.
    fn after_hold<'a>(&'a self, _: Unsettled<'a>, _: Arc<Halt>) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Waits after a settlement has failed, or after a copy has failed with the error `cause`. Returns
    /// `true` if the caller still has the message, and has to try again.
    fn postpone<'a>(
        &'a self,
        delivery: Unsettled<'a>,
        wait: Duration,
        _cause: Option<ErrorKind>,
    ) -> BoxFuture<'a, bool> {
        Box::pin(delivery.keep_for(wait))
    }

    /// Returns a message to the broker while the consumer keeps running.
    fn requeue(&self, delivery: Unsettled<'_>);

    /// Leaves the queue to another replica if that helps, because this message cannot reach a store.
    fn hand_over<'a>(&'a self, _: Unsettled<'a>) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Ends a suspension that only the user can end.
    fn resume(&self, _: &Arc<Shared>) {}

    /// Why the prefetch cannot change from `current` to `wanted`.
    fn refuse_prefetch(&self, _current: u16, _wanted: u16) -> Option<&'static str> {
        None
    }

    /// Adds what the discipline knows to the consumer's health.
    fn report(&self, consumer: &Shared, report: &mut Report);
}
