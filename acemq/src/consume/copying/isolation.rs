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
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    crashes::{Crashes, Screening},
    retry::move_all_to_tail,
};
use crate::{
    consume::run::{Admission, DesiredState, Intake, Lost, Shared, Subscribed, Task, Watcher},
    envelope::CRASHES,
    transport::Delivery,
    util::{BoxFuture, sync::Mutex},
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

pub(super) struct Isolation {
    crashes: Arc<Crashes>,
    probation: Mutex<Option<Probation>>,
    /// Whether a prefetch of the current channel has been searched for suspects.
    is_screened: AtomicBool,
    started: OnceLock<Instant>,
}

struct Probation {
    deadline: Instant,
    /// The deliveries without a suspect that end it.
    remaining: u8,
}

impl Isolation {
    pub(super) fn new(crashes: Arc<Crashes>) -> Self {
        let (probation, is_screened, started) = Default::default();
        Self { crashes, probation, is_screened, started }
    }

    /// Lowers the prefetch during a probation. The future resolves at its deadline.
    pub(super) fn restrict(&self, desired: &mut DesiredState) -> Option<BoxFuture<'static, ()>> {
        let mut probation = self.probation.lock();
        probation.take_if(|probation| Instant::now() >= probation.deadline);
        let deadline = probation.as_ref()?.deadline;
        desired.prefetch = 1;
        Some(Box::pin(sleep_until(deadline)))
    }

    /// Counts a delivery that is not a suspect. Returns whether that ends the probation.
    fn count_clear(&self) -> bool {
        let is_over = |probation: &mut Probation| {
            probation.remaining -= 1;
            probation.remaining == 0
        };
        self.probation.lock().take_if(is_over).is_some()
    }

    /// A lost channel redelivers its messages, although nothing has crashed.
    pub(super) fn record_intake(&self, intake: &Intake) {
        if intake.is_err() {
            self.crashes.record_requeue();
            self.is_screened.store(false, Relaxed);
        }
    }

    /// Dispatches deliveries until the desired state changes, or until a suspect has run.
    pub(super) async fn receive(
        &self,
        consumer: &Arc<Shared>,
        subscribed: &mut Subscribed,
        desired: &DesiredState,
        changes: &mut Watcher<'_>,
    ) -> Result<(), Lost> {
        let client = &consumer.cx.client;
        self.started.get_or_init(Instant::now);
        // On probation, a suspect can arrive as soon as this consumer subscribes. Another consumer must not
        // crash the process with its own suspect meanwhile, so it waits for this token.
        let is_on_probation = self.probation.lock().is_some();
        let expecting = is_on_probation.then(|| client.moving_suspects().token());
        let mut other_suspect = pin!(client.suspect_lock().changed());
        subscribed.resume(desired.prefetch).await?;
        consumer.report_receiving(desired);

        let settler = subscribed.channel.settler();
        let flagged = {
            let mut changed = pin!(changes.changed());
            loop {
                let mut delivery = tokio::select! {
                    biased;
                    () = &mut changed => return Ok(()),
                    () = &mut other_suspect, if is_on_probation => break None,
                    delivery = subscribed.next() => delivery?,
                };
                match self.crashes.screen(&mut delivery, client.clock()) {
                    Screening::Clear => {}
                    // The messages of a crash are redelivered first. If the first prefetch had no suspect,
                    // these were only requeued, and searching each prefetch would slow down a backlog.
                    Screening::Redelivered
                        if self.is_screened.load(Relaxed) && !has_suspects(consumer) => {}
                    flagged => break Some((flagged, delivery)),
                }
                consumer.dispatch(Task::new(delivery, Arc::clone(&settler), Admission::Unordered));
                if is_on_probation && self.count_clear() {
                    return Ok(());
                }
            }
        };

        let token = expecting.unwrap_or_else(|| client.moving_suspects().token());
        let isolate = self.isolate(consumer, subscribed, flagged, token);
        let Some(has_moved) = consumer.cx.lifecycle.until_deadline(isolate).await.transpose()?
        else {
            return Ok(());
        };
        wait_for_suspect(consumer, subscribed, changes).await;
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
        let has_suspects = has_suspects(consumer);
        let mut lock = cx.client.suspect_lock().try_lock();
        let (mut ready, mut moved) = (Vec::new(), Vec::new());
        for (mut screening, mut delivery) in arrived {
            if screening == Screening::Redelivered
                && has_suspects
                && self.crashes.promote(&mut delivery)
            {
                screening = Screening::Record;
            }
            let mut task = Task::new(delivery, Arc::clone(&settler), Admission::Unordered);
            match screening {
                Screening::Clear | Screening::Redelivered => ready.push(task),
                Screening::Suspect if lock.is_some() => {
                    task.isolation = lock.take();
                    ready.push(task);
                }
                Screening::Suspect | Screening::Record => moved.push(task),
                // At once: a shutdown during the waits below would requeue it, and forget its last crash.
                Screening::DeadLetter(reason) => {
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
            if ready.iter().any(|task| task.isolation.is_some()) {
                sleep_until(*self.started.get_or_init(Instant::now) + STARTUP).await;
            }
            let moving = cx.client.moving_suspects();
            moving.close();
            moving.wait().await;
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
            if self.crashes.is_suspect(delivery) {
                *cx.client.last_suspect().lock() = Some(Instant::now());
            }
        };
        let screen = |mut delivery: Delivery| {
            let screening = self.crashes.screen(&mut delivery, cx.client.clock());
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

/// Whether any consumer of the client has recently received a suspect.
fn has_suspects(consumer: &Shared) -> bool {
    consumer.cx.client.last_suspect().lock().is_some_and(|at| at.elapsed() < MAX_ISOLATION)
}

/// Keeps intake stopped while any consumer of the client runs a suspect.
async fn wait_for_suspect(
    consumer: &Shared,
    subscribed: &mut Subscribed,
    changes: &mut Watcher<'_>,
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
        _ = timeout(MAX_ISOLATION, cx.client.suspect_lock().unlocked()) => {}
        () = interrupted => {}
        () = lost => {}
    }
}
