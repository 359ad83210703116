//! The default discipline: a failed message is replaced by a copy, so that it holds up no other.
//!
//! The copy waits in a delay queue and then returns to the tail of its queue, or it goes to the
//! dead-letter queue after the last attempt ([`retry`], [`waiting`]). A copy also starts a
//! new delivery count. So a message that only has to run again later moves to the tail by a copy too,
//! because a nack would use up a quorum queue's delivery limit.
//!
//! Two features depend on such copies, so only this discipline has them. The circuit [`breaker`] stops
//! consuming during an outage. Crash detection finds the message that kills the process ([`crashes`],
//! [`isolation`]).

mod breaker;
mod crashes;
mod isolation;
mod retry;
mod waiting;

use std::{future::pending, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::select};
use tokio::time::{Instant, sleep_until};

pub(super) use self::{
    breaker::Breaker,
    crashes::{MIN_CRASH_LIMIT, check_crash_limit},
};
use self::{
    crashes::Crashes,
    isolation::Isolation,
    retry::{HOLD, Retries, move_all_to_tail, move_to_tail, requeue_by_copy},
    waiting::{Waiting, has_waited},
};
use crate::{
    consume::{
        failures_queue::FailuresQueue,
        run::{
            Admission, DesiredState, Discipline, InPlace, Intake, Lost, Shared, Subscribed, Task,
            Unsettled, Watcher,
        },
        settle::{Copier, DeadLetter},
    },
    envelope::Headers,
    error::{ErrorKind, Result},
    handler::{Received, Settle, Target, Verdict},
    interceptor::Settlement,
    retry::RetryPolicy,
    runtime::Report,
    transport::{Link, Order},
    util::{BoxFuture, sync::Mutex},
};

/// The members of a group have clones.
#[derive(Clone)]
pub(crate) struct CopyingSettings {
    pub(crate) retry: RetryPolicy,
    pub(crate) breaker: Option<Arc<Breaker>>,
    pub(crate) crash_limit: Option<u32>,
    /// It gets a copy of each dead letter.
    pub(crate) failures: Option<Arc<FailuresQueue>>,
}

pub(crate) struct Copying {
    retries: Retries,
    crashes: Arc<Crashes>,
    isolation: Isolation,
}

impl Copying {
    /// `lease` is that of the consumer's idempotency store.
    pub(crate) fn new(settings: CopyingSettings, lease: Option<Duration>) -> Self {
        let CopyingSettings { retry, breaker, crash_limit, failures } = settings;
        let crashes = Arc::new(Crashes::new(crash_limit, lease));
        let isolation = Isolation::new(Arc::clone(&crashes));
        let (mut copier, counter) = (Copier::new(failures), Arc::clone(&crashes));
        copier.policy = retry;
        copier.crashes_of_report = Box::new(move |received| counter.count_of_report(received));
        Self {
            retries: Retries { copier, breaker, failures: Mutex::default() },
            crashes,
            isolation,
        }
    }

    fn is_circuit_open(&self) -> bool {
        self.retries.breaker.as_deref().is_some_and(Breaker::is_open)
    }

    /// Stops the deliveries, and gives back those that no handler has started.
    ///
    /// A nack keeps a message's position, but counts as a delivery. Two kinds of message go by a copy
    /// instead: a suspect, because another process would take that count for a crash, and all messages while
    /// the circuit is open, because each probe of a long outage would return them again.
    async fn give_back(
        &self,
        consumer: &Arc<Shared>,
        subscribed: &mut Subscribed,
        deadline: Instant,
    ) -> Result<(), Lost> {
        let (lifecycle, crashes) = (&consumer.cx.lifecycle, &self.crashes);
        let is_circuit_open = self.is_circuit_open();
        let settler = subscribed.channel.settler();
        let (unstarted, cancelled) = consumer.unsubscribe(subscribed, deadline).await;
        if consumer.withdraw_unread() {
            crashes.record_requeue();
        }
        let needs_copy = |task: &Task| is_circuit_open || crashes.is_suspect(&task.delivery);
        let (copied, nacked): (Vec<_>, Vec<_>) = unstarted.into_iter().partition(needs_copy);
        let nack = |task: Task| {
            crashes.record_requeue();
            settler.nack(task.delivery.tag, true);
        };
        nacked.into_iter().for_each(nack);
        let copying = async { move_all_to_tail(consumer, copied).await.into_iter().for_each(nack) };
        // Each copy has its own timeout, so only a shutdown has to cut them short.
        let late = async {
            lifecycle.closing.cancelled().await;
            sleep_until(lifecycle.cleanup_deadline()).await;
        };
        tokio::select! {
            biased;
            () = copying => cancelled,
            // The loss of the channel requeues the rest.
            () = late => Err(subscribed.lost("the broker did not confirm in time")),
        }
    }

    /// Gives back a closing consumer's suspects, because closing the channel would count as a crash against
    /// them. It `has_suspect` if the client was about to run one.
    async fn release_suspects(
        &self,
        consumer: &Arc<Shared>,
        subscribed: &mut Subscribed,
        mut has_suspect: bool,
    ) {
        let settler = subscribed.channel.settler();
        while let Some(Ok(delivery)) = subscribed.next().now_or_never() {
            has_suspect |= self.crashes.is_suspect(&delivery);
            consumer.dispatch(Task::new(delivery, Arc::clone(&settler), Admission::Unordered));
        }
        let deadline = consumer.cx.lifecycle.cleanup_deadline();
        if has_suspect
            && settler.is_open()
            && self.give_back(consumer, subscribed, deadline).await.is_err()
        {
            tracing::debug!("failed to cancel the consumer; closing its channel instead");
        }
    }

    /// Keeps a message that has not failed for `wait`, and then moves it to the tail.
    async fn run_later(&self, delivery: Unsettled<'_>, wait: Duration) -> Settlement {
        let cx = delivery.cx();
        while self.postpone(delivery, wait, None).await && delivery.token.is_open() {
            let reason = "cannot move one to the tail of its queue; check for a broker alarm, and \
                          for the permission to write to amq.default";
            cx.pacing.failed(&Target::queue(&cx.queue), reason);
        }
        Settlement::Returned
    }

    /// Like [`run_later`](Self::run_later), for a message that the reader of `deliveries()` has given back.
    ///
    /// A suspect that was given back has not crashed the process, so its copy loses its count. But the reader
    /// may have panicked or left its loop with an error, which is about to end the process.
    async fn redeliver(
        &self,
        delivery: Unsettled<'_>,
        wait: Duration,
        may_crash: bool,
    ) -> Settlement {
        let Unsettled { consumer, token, .. } = delivery;
        if !token.is_isolated || may_crash {
            return self.run_later(delivery, wait).await;
        }
        consumer.cx.sleep(wait).await;
        if consumer.settings.feed.reader().is_some_and(|reader| reader.is_abandoned()) {
            // The next process counts this as a crash.
            return delivery.requeue();
        }
        requeue_by_copy(delivery, true).await
    }
}

impl Discipline for Copying {
    fn subscribe<'a>(
        &'a self,
        consumer: &'a Shared,
        link: &'a dyn Link,
        prefetch: u16,
        is_recovery: bool,
    ) -> BoxFuture<'a, Result<Subscribed>> {
        Box::pin(async move {
            self.retries.copier.declare(consumer, link, is_recovery).await?;
            Subscribed::open(&consumer.settings, link, prefetch, Headers::new()).await
        })
    }

    fn restrict<'a>(&'a self, _: &'a Shared, desired: &mut DesiredState) -> BoxFuture<'a, ()> {
        let circuit = self.retries.breaker.as_ref().map(|breaker| breaker.restrict(desired));
        match (circuit, self.isolation.restrict(desired)) {
            (Some(circuit), Some(probation)) => Box::pin(select(circuit, probation).map(drop)),
            (circuit, probation) => circuit.or(probation).unwrap_or_else(|| Box::pin(pending())),
        }
    }

    fn apply<'a>(
        &'a self,
        consumer: &'a Arc<Shared>,
        mut subscribed: Subscribed,
        desired: &'a DesiredState,
        changes: &'a mut Watcher<'_>,
    ) -> BoxFuture<'a, Intake> {
        let apply = async move {
            let is_suspended = desired.suspended.is_some();
            // A new prefetch needs a second subscription for a moment, which an exclusive consumer cannot have.
            let is_resized = !subscribed.is_cancelled && subscribed.prefetch != desired.prefetch;
            if is_suspended || is_resized && consumer.settings.exclusive {
                let deadline = Instant::now() + consumer.cx.client.options().connect_timeout;
                self.give_back(consumer, &mut subscribed, deadline).await?;
            }
            if !is_suspended {
                self.isolation.receive(consumer, &mut subscribed, desired, changes).await?;
            }
            Ok(Some(subscribed))
        };
        Box::pin(apply.inspect(|intake| self.isolation.record_intake(intake)))
    }

    fn close<'a>(
        &'a self,
        consumer: &'a Arc<Shared>,
        mut open: Option<Subscribed>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let has_suspect = consumer.cx.client.suspect_lock().try_lock().is_none();
            consumer.drain().await;
            if let Some(subscribed) = &mut open {
                self.release_suspects(consumer, subscribed, has_suspect).await;
            }
            consumer.close_channel(open, Order::Preferred).await;
        })
    }

    fn divert<'a>(&'a self, delivery: Unsettled<'a>) -> Option<BoxFuture<'a, ()>> {
        if let Some(waiting) = Waiting::of_early(delivery.received)
            && !has_reached_crash_limit(delivery)
        {
            return Some(Box::pin(self.retries.wait_again(delivery, waiting)));
        }
        self.is_circuit_open().then(|| requeue_by_copy(delivery, false).map(drop).boxed())
    }

    fn outwaits(&self, received: &Received, retention: Duration) -> bool {
        Waiting::of_early(received).is_some_and(|waiting| waiting.outlasts(retention))
    }

    /// A message that has snoozed would probably do so again, which fails its batch.
    fn may_batch(&self, received: &Received) -> bool {
        !has_waited(received) && !self.is_circuit_open()
    }

    fn in_place(&self, _: &Admission) -> Option<InPlace> {
        None
    }

    fn record_success(&self, consumer: &Shared) {
        if let Some(breaker) = &self.retries.breaker {
            breaker.record_success(&consumer.cx.queue);
        }
    }

    fn settle<'a>(&'a self, delivery: Unsettled<'a>, verdict: &'a Verdict, _: u32) -> Settle<'a> {
        let (cx, Unsettled { token, received, .. }) = (delivery.cx(), delivery);
        Settle::Pending(match verdict {
            Verdict::Failed(reason, requested) => {
                self.retries.fail(delivery, verdict, reason, *requested)
            }
            Verdict::Mismatch(reason) => self.retries.fail(delivery, verdict, reason, None),
            Verdict::Snoozed(reason, delay) => {
                Box::pin(self.retries.snooze(delivery, reason, *delay))
            }
            Verdict::InProgress => Box::pin(self.retries.defer(delivery)),
            Verdict::CommitUnknown => {
                Box::pin(self.run_later(delivery, cx.pacing.commit_unknown()))
            }
            Verdict::ForwardFailed { target, reason } => {
                let wait = cx.publish_failed(target, reason);
                tracing::warn!(
                    queue = %cx.queue, message_id = received.envelope.id(), stop = %target, reason,
                    "failed to publish a handler's output; requeueing the message within {wait:?}"
                );
                Box::pin(self.run_later(delivery, wait))
            }
            Verdict::Postponed { delay, may_crash } => {
                Box::pin(self.redeliver(delivery, *delay, *may_crash))
            }
            // A reader that always requeues must not use up the delivery limit, so only its first time is a nack.
            Verdict::RequeueRequested if received.redelivered => {
                Box::pin(self.redeliver(delivery, Verdict::REDELIVERY_DELAY, false))
            }
            _ => match DeadLetter::after(delivery, verdict) {
                Some(letter) => Box::pin(self.retries.copier.dead_letter(delivery, letter)),
                None if token.is_isolated => Box::pin(requeue_by_copy(delivery, false)),
                None => return Settle::Done(delivery.requeue()),
            },
        })
    }

    fn postpone<'a>(
        &'a self,
        delivery: Unsettled<'a>,
        wait: Duration,
        cause: Option<ErrorKind>,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if has_reached_crash_limit(delivery) {
                return delivery.keep_for(wait).await;
            }
            // The broker's size limit was lowered, so no copy can succeed, not even one to the tail.
            if cause == Some(ErrorKind::TooLarge) {
                delivery.cx().sleep(wait).await;
                delivery.requeue();
                return false;
            }
            // Without a place among the waiting messages, it would keep healthy ones out of the prefetch.
            let place =
                delivery.consumer.try_reserve_wait().filter(|_| !delivery.token.is_isolated);
            let wait = if place.is_some() { wait } else { wait.min(HOLD) };
            delivery.keep_for(wait).await && !move_to_tail(delivery, true).await
        })
    }

    fn requeue(&self, delivery: Unsettled<'_>) {
        self.crashes.record_requeue();
        delivery.token.requeue();
    }

    fn report(&self, _: &Shared, report: &mut Report) {
        report.degrade(self.retries.breaker.as_deref().and_then(Breaker::condition));
    }
}

/// Such a message stays in the consumer until it is dead-lettered. At the tail or in a delay queue, it
/// would lose its count and run again.
fn has_reached_crash_limit(delivery: Unsettled<'_>) -> bool {
    matches!(delivery.token.admission, Admission::Refused(_))
}
