//! Forwards expired messages to their destination or the next delay queue.
//!
//! A message is acknowledged after its copy is confirmed, so a crash in between duplicates it with
//! the same id.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt as _;

use super::{
    counters::Counters,
    delay_queues::{DUE, DelayQueue, DelayQueues, sleep_until},
    fallback::publish_to_delay_queue,
    scheduled::{self, Scheduled},
};
use crate::{
    connection::{Client, WaitBudget},
    error::{Error, ErrorKind, Result},
    handler::{Attempt, Job, Processor, Received, Target, Verdict, guard},
    runtime::{Backoff, Condition, RecentFault},
    topology::declare_untyped_dead_letters,
    transport::Outgoing,
    util::{BoxFuture, clock::epoch_millis},
};

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Several retries, because another scheduler may get the next one.
pub(super) const UNDELIVERED_REPORTED_FOR: Duration = Duration::from_secs(45);

/// The consumer of `acemq.schedule.due`.
pub(super) struct DueMover {
    pub(super) client: Client,
    pub(super) counters: Arc<Counters>,
    pub(super) delay_queues: &'static DelayQueues,
    pub(super) declares: bool,
    pub(super) undelivered: RecentFault,
}

impl Processor for DueMover {
    fn attempt<'a>(&'a self, attempt: &'a mut Attempt<'_>) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            guard(attempt.job, pin!(self.forward(&attempt.received, attempt.job).map(Ok))).await
        })
    }

    fn condition(&self) -> Option<Condition> {
        self.undelivered.condition()
    }

    fn declare(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            self.delay_queues.declare(&self.client).await?;
            declare_untyped_dead_letters(&self.client, DUE).await
        })
    }
}

impl DueMover {
    async fn postpone(
        &self,
        received: &Received,
        delay_queue: &DelayQueue,
        job: &Job<'_>,
    ) -> Result<Verdict> {
        let copy = Arc::new(scheduled::waiting_copy(received, delay_queue));
        let publish = |copy| publish(job, copy).map(Option::transpose);
        let redeclare = || async { self.declares && self.declare().await.is_ok() };
        let sent = publish_to_delay_queue(delay_queue, copy, publish, redeclare).await;
        let Some(sent) = sent.transpose() else { return Ok(Verdict::Interrupted) };
        match sent {
            Ok(()) => {
                self.counters.hopped();
                Ok(Verdict::Accepted)
            }
            Err(error) if error.kind() == ErrorKind::TooLarge => {
                Ok(Verdict::Invalid(format!("it cannot wait in {}: {error}", delay_queue.name)))
            }
            Err(error) => Err(error),
        }
    }

    /// Delivers a due message. An undeliverable one is retried through a delay queue, so that it
    /// does not block others.
    async fn deliver(
        &self,
        scheduled: &Scheduled<'_>,
        received: &Received,
        job: &Job<'_>,
    ) -> Result<Verdict> {
        sleep_until(scheduled.due, self.client.clock()).await;
        let now = self.client.clock().time_of_day();
        let Some(sent) = publish(job, Arc::new(scheduled.delivery(received, now))).await else {
            return Ok(Verdict::Interrupted);
        };
        let error = match sent {
            Ok(()) => {
                self.counters.delivered(self.overdue(scheduled));
                return Ok(Verdict::Accepted);
            }
            Err(error) if error.kind() == ErrorKind::TooLarge => {
                return Ok(Verdict::Invalid(format!("it cannot be delivered: {error}")));
            }
            Err(error) if is_outage(&error) => return Err(error),
            Err(error) => error,
        };
        self.counters.undelivered();
        self.undelivered.raise(format!(
            "scheduled message {} is due, and is retried every ten seconds: {error}",
            received.envelope.id()
        ));
        tracing::warn!(
            exchange = ?scheduled.exchange,
            routing_key = ?scheduled.routing_key,
            message_id = received.envelope.id(),
            overdue = ?self.overdue(scheduled),
            %error,
            "a due scheduled message could not be delivered; retrying every ten seconds"
        );
        self.postpone(received, self.delay_queues.for_retry(), job).await
    }

    fn overdue(&self, scheduled: &Scheduled<'_>) -> Duration {
        let now = epoch_millis(self.client.clock().time_of_day());
        u64::try_from(now.saturating_sub(scheduled.due))
            .map_or(Duration::ZERO, Duration::from_millis)
    }

    async fn forward(&self, received: &Received, job: &Job<'_>) -> Verdict {
        let scheduled = match Scheduled::read(received.properties.headers.others()) {
            Ok(scheduled) => scheduled,
            Err(why) => return Verdict::Invalid(format!("it is no scheduled message: {why}")),
        };
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let now = epoch_millis(self.client.clock().time_of_day());
            let next = self.delay_queues.next(scheduled.due, now);
            let target = Target::queue(next.map_or(DUE, |delay_queue| delay_queue.name));
            let moved = match next {
                Some(delay_queue) => self.postpone(received, delay_queue, job).await,
                None => self.deliver(&scheduled, received, job).await,
            };
            match moved {
                Ok(moved) => {
                    job.cx.pacing.succeeded(&target);
                    return moved;
                }
                Err(error) => {
                    tracing::warn!(
                        message_id = received.envelope.id(), %error,
                        "failed to forward a scheduled message; retrying"
                    );
                    job.cx.pacing.failed(&target, format!("cannot forward one: {error}"));
                }
            }
            // The failure affects all messages, so requeueing this one would not help.
            let wait = self.client.wait_after_fault(backoff.next_delay());
            if !job.cx.sleep(wait).await || !job.source.is_open() {
                return Verdict::Interrupted;
            }
        }
    }
}

/// Publishes a copy and waits for its confirm. The next message starts once this one is written,
/// which keeps the order with many in flight. Returns `None` if the original has to be requeued.
async fn publish(job: &Job<'_>, copy: Arc<Outgoing>) -> Option<Result<()>> {
    // The redelivery will be forwarded instead.
    if !job.source.is_open() {
        return None;
    }
    let lifecycle = &job.cx.lifecycle;
    let mut budget = WaitBudget::default();
    let written = job.cx.client.start_publish(copy, &mut budget);
    let pending = match lifecycle.unless_closing(written).await? {
        Ok(pending) => pending,
        Err(error) => return Some(Err(error)),
    };
    job.source.release_slot();
    lifecycle.abort.run_until_cancelled(pending.confirmed()).await
}

/// Whether the broker is unavailable, so that the message is not at fault.
fn is_outage(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::Authentication
        | ErrorKind::Blocked
        | ErrorKind::Closed
        | ErrorKind::Connect
        | ErrorKind::LimitReached
        | ErrorKind::Lost
        | ErrorKind::Tls => true,
        // A missing confirm may be due to the destination queue.
        ErrorKind::Timeout => !error.may_have_been_published(),
        _ => false,
    }
}
