//! The default discipline: a failed message is replaced by a copy, so that it holds up no other.
//!
//! The copy waits in a delay queue and then returns to the tail of its queue, or it goes to the
//! dead-letter queue after the last attempt ([`retry`], [`waiting`]). A copy also starts a
//! new delivery count. So a message that only has to run again later moves to the tail by a copy too,
//! because a nack would use up a quorum queue's delivery limit.
//!
//! Two features depend on such copies, so only this discipline has them. The circuit [`breaker`] stops
//! consuming during an outage. Crash detection finds the message that kills the process ([`crashes`],
//! [`guard`]).

mod breaker;
mod crashes;
mod guard;
mod receive;
mod retry;
mod waiting;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, TryFutureExt as _, future::select};
use tokio::time::Instant;

pub(super) use self::{
    breaker::Breaker,
    crashes::{MIN_CRASH_LIMIT, check_crash_limit},
};
use self::{
    crashes::suspect_from,
    guard::PoisonGuard,
    retry::{HOLD, Retries, Run, move_to_tail, requeue_by_copy},
    waiting::Waiting,
};
use crate::{
    connection::Client,
    consume::{
        failures_queue::FailuresQueue,
        run::{
            Admission, DeadLetter, Decision, DesiredState, Discipline, Diversion, Intake, Opening,
            Shared, Subscribed, Unsettled, Watcher,
        },
        settle::Copier,
    },
    envelope::Headers,
    error::{ErrorKind, Result},
    handler::{Ended, Job, Target, Verdict},
    interceptor::Settlement,
    retry::RetryPolicy,
    runtime::Report,
    transport::Order,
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
    guard: PoisonGuard,
}

impl Copying {
    /// `lease` is that of the consumer's idempotency store.
    pub(crate) fn new(settings: CopyingSettings, client: &Client, lease: Option<Duration>) -> Self {
        let CopyingSettings { retry, breaker, crash_limit, failures } = settings;
        let mut copier = Copier::new(failures);
        copier.policy = retry;
        copier.max_reported_crashes = Some(suspect_from(crash_limit));
        Self {
            retries: Retries { copier, breaker, failures: Mutex::default() },
            guard: PoisonGuard::new(client, crash_limit, lease),
        }
    }

    fn is_circuit_open(&self) -> bool {
        self.retries.breaker.as_deref().is_some_and(Breaker::is_open)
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
    /// may have left its loop with an error, which is about to end the process.
    async fn redeliver(&self, delivery: Unsettled<'_>, wait: Duration) -> Settlement {
        let consumer = delivery.consumer;
        if !delivery.is_alone() {
            return self.run_later(delivery, wait).await;
        }
        consumer.cx.sleep(wait).await;
        if consumer.settings.feed.reader().is_some_and(|reader| reader.is_abandoned()) {
            // The next process counts this as a crash.
            return delivery.requeue();
        }
        requeue_by_copy(delivery, Run::Ended).await
    }
}

impl Discipline for Copying {
    fn prepare<'a>(&'a self, opening: Opening<'a>) -> BoxFuture<'a, Result<Headers>> {
        Box::pin(self.retries.copier.declare(opening).map_ok(|()| Headers::new()))
    }

    fn restrict<'a>(&'a self, _: &'a Shared, desired: &mut DesiredState) -> BoxFuture<'a, ()> {
        let probation = self.guard.restrict(desired);
        let Some(breaker) = &self.retries.breaker else { return probation };
        Box::pin(select(breaker.restrict(desired), probation).map(drop))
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
                self.receive(consumer, &mut subscribed, desired, changes).await?;
            }
            Ok(Some(subscribed))
        };
        Box::pin(apply.inspect_err(|_| self.guard.record_loss()))
    }

    fn drain<'a>(
        &'a self,
        consumer: &'a Arc<Shared>,
        open: Option<&'a mut Subscribed>,
    ) -> BoxFuture<'a, Order> {
        Box::pin(self.drain_and_release(consumer, open).map(|()| Order::Preferred))
    }

    fn divert<'a>(&'a self, delivery: Unsettled<'a>, job: &'a Job<'a>) -> Option<Diversion<'a>> {
        if let Some(waiting) = Waiting::of_early(delivery.received)
            && !has_reached_crash_limit(delivery)
        {
            return Some(Box::pin(self.retries.wait_again(delivery, job, waiting)));
        }
        if !self.is_circuit_open() {
            return None;
        }
        Some(Box::pin(async move {
            job.source.release_slot();
            requeue_by_copy(delivery, Run::NotStarted).await;
            None
        }))
    }

    fn decide<'a>(&'a self, delivery: Unsettled<'a>, ended: &'a Ended<'_>) -> Decision<'a> {
        let (cx, received, verdict) = (delivery.cx(), delivery.received, &ended.verdict);
        if let (Verdict::Accepted, Some(breaker)) = (verdict, &self.retries.breaker) {
            breaker.record_success(&cx.queue);
        }
        Decision::Copy(match verdict {
            _ if verdict.is_finished() => return Decision::Ack,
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
            Verdict::Postponed { delay, may_crash: true } => {
                Box::pin(self.run_later(delivery, *delay))
            }
            Verdict::Postponed { delay, .. } => Box::pin(self.redeliver(delivery, *delay)),
            // A reader that always requeues must not use up the delivery limit, so only its first time is a nack.
            Verdict::RequeueRequested if received.redelivered => {
                Box::pin(self.redeliver(delivery, Verdict::REDELIVERY_DELAY))
            }
            _ => match DeadLetter::after(cx, received, verdict) {
                Some(letter) => Box::pin(self.retries.copier.dead_letter(delivery, letter)),
                None if delivery.is_alone() => Box::pin(requeue_by_copy(delivery, Run::NotStarted)),
                None => return Decision::Requeue,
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
            let place = delivery.consumer.try_reserve_wait().filter(|_| !delivery.is_alone());
            let wait = if place.is_some() { wait } else { wait.min(HOLD) };
            delivery.keep_for(wait).await && !move_to_tail(delivery, Run::Ended).await
        })
    }

    fn requeue(&self, delivery: Unsettled<'_>) {
        self.guard.record_requeue();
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
