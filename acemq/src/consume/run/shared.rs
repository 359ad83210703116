//! The state of one running consumer, and the questions that it asks its discipline.

use std::{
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
    decision::Decision,
    dispatch::{Admission, Dispatcher},
    failure_streak::FailureStreak,
    history::{Outcomes, TimedOut},
    reader::SingleTaskExecutor,
    settings::Settings,
    skip::SkipList,
    subscription::{Lost, Subscribed},
    token::AckToken,
};
use crate::{
    envelope::Headers,
    error::{ErrorKind, Result},
    handler::{
        ConsumerState, Counters, Ended, HandlerContext, Job, OutputTurns, Processor, Received,
        Verdict,
    },
    interceptor::Settlement,
    runtime::Report,
    transport::{Link, Order, Settler},
    util::{BoxFuture, sync::Mutex},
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
    pub(crate) discipline: Arc<dyn Discipline>,
    /// Runs the workers if the deliveries are pulled.
    pub(super) executor: Option<SingleTaskExecutor>,
    pub(super) batch_size: Mutex<BatchSize>,
    pub(super) outcomes: Outcomes,
    pub(super) streak: Arc<FailureStreak>,
    pub(super) is_group_member: bool,
    /// The prefetch in effect, which may be lower than the configured one.
    pub(super) prefetch: AtomicU16,
    /// Whether it has started, so that any further subscription is a recovery.
    pub(super) is_supervised: AtomicBool,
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
        streak: Arc<FailureStreak>,
        group: Option<Arc<Counters>>,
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
            is_supervised: AtomicBool::new(false),
            flush_timed_out: AtomicBool::new(false),
            waiting: TaskTracker::new(),
            unreported_acks: client.memory_broker().map(|broker| broker.unreported_acks().clone()),
            settings,
        }
    }

    pub(crate) fn token<'a>(
        &'a self,
        settler: &'a Arc<dyn Settler>,
        delivered: &'a Arc<Received>,
        admission: &'a Admission,
    ) -> AckToken<'a> {
        AckToken {
            settler,
            delivered,
            admission,
            precedes_shutdown: AtomicBool::new(false),
            used: AtomicBool::new(false),
            unreported: self.unreported_acks.as_ref().map(|acks| (acks, OnceLock::new())),
        }
    }

    /// Whether a pause has nacked this delivery before its reader took it. Ask before settling it.
    pub(super) fn take_withdrawn(&self, token: &AckToken<'_>) -> bool {
        let is_withdrawn = self.settings.feed.reader().is_some_and(|it| it.take_withdrawn(token));
        token.used.fetch_or(is_withdrawn, Relaxed);
        is_withdrawn
    }

    pub(crate) fn watch(&self) -> Watcher<'_> {
        Watcher {
            consumer: self,
            desired: self.control.subscribe(),
            client_paused: self.cx.client.watch_paused(),
            restriction_changed: Fuse::terminated(),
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

/// A subscription that the supervisor is about to open.
#[derive(Clone, Copy)]
pub(crate) struct Opening<'a> {
    pub(crate) consumer: &'a Shared,
    pub(crate) link: &'a dyn Link,
    pub(crate) is_recovery: bool,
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

    pub(crate) fn cx(self) -> &'a HandlerContext {
        &self.consumer.cx
    }

    /// Whether no other message runs until this one is settled, so that it must not wait in the consumer.
    pub(crate) fn is_alone(self) -> bool {
        self.token.admission.is_alone()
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

pub(crate) type Diversion<'a> = BoxFuture<'a, Option<Verdict>>;

/// What a consumer does about failures, and all that follows from it for its subscription.
///
/// The supervisor makes the first four calls, one at a time. Workers make the next ones concurrently,
/// and the health check the last one.
pub(crate) trait Discipline: Send + Sync {
    /// Declares the queues that failed messages need, and returns the arguments of the subscription.
    fn prepare<'a>(&'a self, _: Opening<'a>) -> BoxFuture<'a, Result<Headers>> {
        Box::pin(async { Ok(Headers::new()) })
    }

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

    /// Waits for the running handlers. Returns the order that the closing channel has to keep.
    fn drain<'a>(
        &'a self,
        consumer: &'a Arc<Shared>,
        _: Option<&'a mut Subscribed>,
    ) -> BoxFuture<'a, Order> {
        Box::pin(consumer.drain().map(|()| Order::Preferred))
    }

    /// Takes a delivery that must not run now. No handler, interceptor or counter sees it, unless the future
    /// resolves to a verdict, which is then settled.
    fn divert<'a>(&'a self, _: Unsettled<'a>, _: &'a Job<'a>) -> Option<Diversion<'a>> {
        None
    }

    /// Decides what follows an attempt.
    fn decide<'a>(&'a self, delivery: Unsettled<'a>, ended: &'a Ended<'_>) -> Decision<'a>;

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

    /// Adds what the discipline knows to the consumer's health.
    fn report(&self, consumer: &Shared, report: &mut Report);
}
