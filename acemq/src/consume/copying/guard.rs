//! Running a suspect without any other, so that a crash counts against it alone. See [`super::crashes`].
//!
//! A consumer that receives a suspect cancels its subscription, and moves all its suspects but one to the
//! tail of the queue. The client's other consumers do the same. The one suspect then runs, for up to a minute
//! before the consumers subscribe again.
//!
//! More suspects are then on their way, so a *probation* follows, with a prefetch of 1 for up to 20 messages.
//! For a minute after the last suspect, every redelivered message also becomes one. A second poison message
//! would otherwise crash the process ten times while suspects run, and they would be blamed.

use std::{
    future::pending,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::{
    crashes::{History, Judgement, NEAR_DELIVERY_LIMIT, Screening, suspect_from},
    retry::move_all_to_tail,
};
use crate::{
    connection::Client,
    consume::run::{Admission, DesiredState, Lost, Shared, Subscribed, Task, Watcher},
    envelope::{self, CRASHES, DEFERRED_AT, HeaderValue},
    transport::Delivery,
    util::{
        BoxFuture,
        clock::{Clock, from_epoch_millis},
        sync::{Mutex, TryLock},
    },
};

/// Intake resumes after this long even if the suspect is still running, because it may hang.
const MAX_ISOLATION: Duration = Duration::from_secs(60);

/// A cancelled subscription does not report the loss of its channel, so that is polled.
const CHANNEL_POLL: Duration = Duration::from_millis(100);

/// How long the deliveries behind a redelivered one are collected before any of them runs.
const COLLECT: Duration = Duration::from_millis(50);

/// No suspect runs this soon after its consumer has started, when others are probably still starting.
const STARTUP: Duration = Duration::from_secs(1);

/// This many deliveries in a row without a suspect end a [`Probation`].
const PROBATION_DELIVERIES: u8 = 20;

type Screened = (Screening, Delivery);

/// All that a consumer knows about suspects.
pub(super) struct PoisonGuard {
    /// `None` unless the user has set it.
    limit: Option<u32>,
    /// The lease of the idempotency store.
    lease: Option<Duration>,
    clock: Clock,
    suspects: Arc<Suspects>,
    has_requeued: AtomicBool,
    probation: Mutex<Option<Probation>>,
    /// Whether a prefetch of the current channel has been searched for suspects.
    is_screened: AtomicBool,
    started: OnceLock<Instant>,
}

/// What the guards of one client share.
#[derive(Default)]
struct Suspects {
    /// Held for the one that runs.
    lock: TryLock,
    /// Has a token for each consumer that is moving suspects back to its queue.
    moving: TaskTracker,
    last_received: Mutex<Option<Instant>>,
}

struct Probation {
    deadline: Instant,
    /// The deliveries without a suspect that end it.
    remaining: u8,
}

/// On probation, a suspect can arrive as soon as the consumer subscribes.
pub(super) struct Expecting {
    /// Another consumer must not crash the process with its own suspect meanwhile, so it waits for this.
    token: Option<TaskTrackerToken>,
    /// Resolves when one is about to.
    pub(super) other_suspect: BoxFuture<'static, ()>,
}

impl PoisonGuard {
    pub(super) fn new(client: &Client, limit: Option<u32>, lease: Option<Duration>) -> Self {
        let (clock, suspects) = (client.clock(), client.extension());
        let (has_requeued, probation, is_screened, started) = Default::default();
        Self { limit, lease, clock, suspects, has_requeued, probation, is_screened, started }
    }

    pub(super) fn is_suspect(&self, delivery: &Delivery) -> bool {
        History::of(delivery).recorded >= suspect_from(self.limit)
    }

    /// Whether any consumer of the client runs a suspect, or is about to.
    pub(super) fn is_running_suspect(&self) -> bool {
        self.suspects.lock.try_lock().is_none()
    }

    /// Whether any consumer of the client has recently received a suspect.
    fn has_suspects(&self) -> bool {
        self.suspects.last_received.lock().is_some_and(|at| at.elapsed() < MAX_ISOLATION)
    }

    pub(super) fn record_requeue(&self) {
        self.has_requeued.store(true, Relaxed);
    }

    /// A lost channel redelivers its messages, although nothing has crashed.
    pub(super) fn record_loss(&self) {
        self.record_requeue();
        self.is_screened.store(false, Relaxed);
    }

    /// Judges a delivery, and updates the count in its headers.
    fn screen(&self, delivery: &mut Delivery) -> Screening {
        let headers = delivery.properties.headers.others();
        if !delivery.redelivered && headers.is_empty() {
            return Screening::Clear;
        }
        let deferred_at = envelope::integer(headers, DEFERRED_AT).and_then(from_epoch_millis);
        let mut history = History::of(delivery);
        history.may_be_own_requeue = self.has_requeued.load(Relaxed);
        history.is_leased = self.lease.zip(deferred_at).is_some_and(|(lease, deferred_at)| {
            self.clock.now().duration_since(deferred_at).is_ok_and(|since| since < lease / 2)
        });
        delivery.redelivered |= history.recorded > 0;
        let Judgement { screening, count } = history.judge(self.limit);
        if let Some(count) = count {
            set_count(delivery, count);
            delivery.properties.headers.remove(DEFERRED_AT);
        }
        screening
    }

    /// Returns the screening of a delivery that must not simply be dispatched.
    pub(super) fn flag(&self, delivery: &mut Delivery) -> Option<Screening> {
        match self.screen(delivery) {
            Screening::Clear => None,
            // The messages of a crash are redelivered first. If the first prefetch had no suspect, these
            // were only requeued, and searching each prefetch would slow down a backlog.
            Screening::Redelivered if self.is_screened.load(Relaxed) && !self.has_suspects() => {
                None
            }
            flagged => Some(flagged),
        }
    }

    /// Lowers the prefetch during a probation. The future resolves at its deadline.
    pub(super) fn restrict(&self, desired: &mut DesiredState) -> BoxFuture<'static, ()> {
        let mut probation = self.probation.lock();
        probation.take_if(|probation| Instant::now() >= probation.deadline);
        let Some(Probation { deadline, .. }) = *probation else { return Box::pin(pending()) };
        desired.prefetch = 1;
        Box::pin(sleep_until(deadline))
    }

    /// Counts a delivery that is not a suspect. Returns whether that ends the probation.
    pub(super) fn count_clear(&self, expecting: &Expecting) -> bool {
        let is_over = |probation: &mut Probation| {
            probation.remaining -= 1;
            probation.remaining == 0
        };
        expecting.token.is_some() && self.probation.lock().take_if(is_over).is_some()
    }

    /// Call it before the broker delivers.
    pub(super) fn begin_intake(&self) -> Expecting {
        self.started.get_or_init(Instant::now);
        let Suspects { lock, moving, .. } = &*self.suspects;
        match *self.probation.lock() {
            Some(_) => {
                Expecting { token: Some(moving.token()), other_suspect: Box::pin(lock.changed()) }
            }
            None => Expecting { token: None, other_suspect: Box::pin(pending()) },
        }
    }

    /// Isolates the prefetched suspects, and waits until the client's one suspect has run.
    pub(super) async fn run_suspect(
        &self,
        consumer: &Arc<Shared>,
        subscribed: &mut Subscribed,
        changes: &mut Watcher<'_>,
        flagged: Option<Screened>,
        expecting: Expecting,
    ) -> Result<(), Lost> {
        let is_on_probation = expecting.token.is_some();
        let token = expecting.token.unwrap_or_else(|| self.suspects.moving.token());
        let isolate = self.isolate(consumer, subscribed, flagged, token);
        let Some(has_moved) = consumer.cx.lifecycle.until_deadline(isolate).await.transpose()?
        else {
            return Ok(());
        };
        wait_for_suspect(consumer, subscribed, changes, &self.suspects.lock).await;
        if has_moved || is_on_probation {
            let deadline = Instant::now() + MAX_ISOLATION;
            *self.probation.lock() = Some(Probation { deadline, remaining: PROBATION_DELIVERIES });
        }
        Ok(())
    }

    /// Moves all prefetched suspects but one to the tail of the queue, then dispatches the rest. Returns
    /// whether it has moved any with a count of crashes.
    ///
    /// `first` is the delivery that was flagged, or `None` if another consumer is about to run a suspect.
    /// That one waits for `token`.
    async fn isolate(
        &self,
        consumer: &Arc<Shared>,
        subscribed: &mut Subscribed,
        first: Option<Screened>,
        token: TaskTrackerToken,
    ) -> Result<bool, Lost> {
        let cx = &consumer.cx;
        let bound = cx.client.options().connect_timeout;
        let arrived = self.collect(consumer, subscribed, first, bound).await?;
        self.is_screened.store(true, Relaxed);

        let settler = subscribed.channel.settler();
        let has_suspects = self.has_suspects();
        let mut lock = self.suspects.lock.try_lock();
        let (mut ready, mut moved) = (Vec::new(), Vec::new());
        for (mut screening, mut delivery) in arrived {
            // With an explicit limit, it becomes a suspect by its next redelivery anyway.
            if screening == Screening::Redelivered && has_suspects && self.limit.is_none() {
                set_count(&mut delivery, NEAR_DELIVERY_LIMIT);
                screening = Screening::Record;
            }
            let mut task = Task::new(delivery, Arc::clone(&settler), Admission::Unordered);
            match screening {
                Screening::Clear | Screening::Redelivered => ready.push(task),
                Screening::Suspect if lock.is_some() => {
                    task.admission = Admission::Alone(Arc::new(Mutex::new(lock.take())));
                    ready.push(task);
                }
                Screening::Suspect | Screening::Record => moved.push(task),
                // At once: a shutdown during the waits below would requeue it, and forget its last crash.
                Screening::DeadLetter(crashes) => {
                    let reason = format!(
                        "the process crashed {crashes} times while this message was in flight"
                    );
                    task.admission = Admission::Refused(reason);
                    consumer.dispatch(task);
                }
            }
        }
        drop(lock);
        // A copy that only starts a new count has caused no crash, so it needs no probation.
        let is_counted = |task: &Task| task.delivery.properties.headers.get(CRASHES).is_some();
        let has_moved = moved.iter().any(is_counted);
        // Those that cannot be moved run as they are. A nack would bring them back until they are dropped.
        ready.extend(move_all_to_tail(consumer, moved).await);
        // If the suspect ended the process before the broker has those acks, it would redeliver the originals.
        let ping = async { cx.client.consuming_link().await?.ping().await };
        if !matches!(timeout(bound, ping).await, Ok(Ok(()))) {
            tracing::debug!(
                queue = %cx.queue,
                "no response from the broker before running a suspected poison message"
            );
        }
        drop(token);

        // A crash would also count against the suspects that the client's other consumers still hold.
        let others = async {
            if ready.iter().any(|task| task.admission.is_alone()) {
                sleep_until(*self.started.get_or_init(Instant::now) + STARTUP).await;
            }
            self.suspects.moving.close();
            self.suspects.moving.wait().await;
        };
        let _ = timeout(bound, cx.lifecycle.unless_closing(others)).await;
        ready.into_iter().for_each(|task| consumer.dispatch(task));
        Ok(has_moved)
    }

    /// Screens the prefetched deliveries. If all are clear, the subscription stays, because a cancel would
    /// hand a queue with a single active consumer over to another one.
    async fn collect(
        &self,
        Shared { cx, .. }: &Shared,
        subscribed: &mut Subscribed,
        first: Option<Screened>,
        bound: Duration,
    ) -> Result<Vec<Screened>, Lost> {
        let note = |delivery: &Delivery| {
            if self.is_suspect(delivery) {
                *self.suspects.last_received.lock() = Some(Instant::now());
            }
        };
        let screen = |mut delivery: Delivery| {
            let screening = self.screen(&mut delivery);
            note(&delivery);
            (screening, delivery)
        };
        let mut arrived = Vec::from_iter(first.inspect(|(_, delivery)| note(delivery)));
        let deadline = Instant::now() + cx.client.wait_after_fault(COLLECT);
        while arrived.last().is_some_and(|(screening, _)| screening.is_clear()) {
            let Ok(delivery) = timeout_at(deadline, subscribed.next()).await else {
                return Ok(arrived);
            };
            arrived.push(screen(delivery?));
        }
        subscribed
            .cancel(Instant::now() + bound, |delivery| arrived.push(screen(delivery)))
            .await?;
        Ok(arrived)
    }
}

fn set_count(delivery: &mut Delivery, count: u32) {
    delivery.properties.headers.insert(CRASHES.to_owned(), HeaderValue::from(i64::from(count)));
}

/// Keeps intake stopped while any consumer of the client runs a suspect.
async fn wait_for_suspect(
    consumer: &Shared,
    subscribed: &mut Subscribed,
    changes: &mut Watcher<'_>,
    lock: &TryLock,
) {
    let Shared { cx, control, .. } = consumer;
    let interrupted = async {
        while let desired = changes.current()
            && desired.suspended.is_none()
            && !cx.lifecycle.is_closing()
        {
            control.applied(&desired);
            changes.changed().await;
        }
    };
    // A lost channel requeues the suspect. This consumer has to subscribe again and get it back, because
    // another one would count a crash.
    let settler = subscribed.channel.settler();
    let lost = async {
        while settler.is_open() {
            sleep(CHANNEL_POLL).await;
        }
    };
    tokio::select! {
        _ = timeout(MAX_ISOLATION, lock.unlocked()) => {}
        () = interrupted => {}
        () = lost => {}
    }
}
