//! One attempt: its span, metrics and interceptors.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::{Instrument as _, Span};

use super::{
    in_place::{self, Retry},
    interceptor,
    job::{Job, Settle},
    message::Received,
    verdict::Verdict,
};
use crate::{
    interceptor::{ConsumeContext, Settlement},
    telemetry::{Cause, ConsumeOutcome, MessageSpan, Operation},
};

pub(crate) struct Attempt<'a> {
    job: &'a Job<'a>,
    /// The message, with any changes by interceptors.
    pub(crate) received: Arc<Received>,
    started: Instant,
    span: MessageSpan,
    /// Set once `before_handle` has run. Boxed, because most clients have no interceptors.
    intercepted: Option<Box<ConsumeContext>>,
}

impl<'a> Attempt<'a> {
    pub(crate) fn begin(job: &'a Job<'a>, received: Arc<Received>) -> Self {
        count_attempt(job, &received);
        let span = begin_span(job, &received);
        Self { job, received, started: Instant::now(), span, intercepted: None }
    }

    /// Begins the attempt of a batch's member. If the batch fails, the member runs again alone, so the metrics
    /// count this attempt only in [`conclude`](Self::conclude).
    pub(super) fn in_batch(job: &'a Job<'a>, received: Arc<Received>, batch: &MessageSpan) -> Self {
        let span = begin_span(job, &received);
        batch.span().follows_from(span.span());
        Self { job, received, started: Instant::now(), span, intercepted: None }
    }

    /// Leaves the time of other messages' handlers out of this attempt's duration.
    pub(super) fn exclude(&mut self, time: Duration) {
        self.started += time;
    }

    /// Settles a batch's member for good.
    pub(super) async fn conclude(mut self, verdict: &Verdict) {
        count_attempt(self.job, &self.received);
        let span = self.span();
        self.settle(verdict).instrument(span).await;
    }

    /// Ends the attempt of a failed batch's member without settling it.
    pub(super) fn abandon(mut self, reason: &str) {
        self.job.source.record_failed_batch();
        self.span.end(ConsumeOutcome::Failed, Some(Cause::Reason(reason)));
        if let Some(context) = &self.intercepted {
            let interceptors = self.job.cx.client.consume_interceptors();
            interceptor::after_handle(interceptors, context, Settlement::Returned);
        }
    }

    pub(crate) fn span(&self) -> Span {
        self.span.span().clone()
    }

    /// Refuses an expired message, and runs the interceptors' `before_handle` once for this attempt.
    ///
    /// It follows the claim, which can wait for long. An expired message may also have taken effect, as
    /// when the reply to its commit was lost, and is then a duplicate instead of a dead letter.
    pub(super) fn before_handle(&mut self) -> Result<(), Verdict> {
        self.received.check_expiry()?;
        let interceptors = self.job.cx.client.consume_interceptors();
        if interceptors.is_empty() || self.intercepted.is_some() {
            return Ok(());
        }
        let received = &self.received;
        let context = self.intercepted.insert(Box::new(ConsumeContext {
            queue: Arc::clone(&received.queue),
            envelope: received.envelope.clone(),
            redelivered: received.redelivered,
            content_type: received.properties.content_type.as_deref().map(str::to_owned),
            body: received.body.clone(),
        }));
        let allowed = interceptor::before_handle(interceptors, context);
        self.received = Arc::new(received.with_envelope(context.envelope.clone()));
        allowed.map_err(|error| {
            let reason = format!("an interceptor refused it: {error}");
            if error.is_fatal() { Verdict::Fatal(reason) } else { Verdict::retried(reason, &error) }
        })
    }

    /// Records a deferral: the attempt could not finish, but the message is not at fault.
    pub(super) fn record_deferral(&self, reason: Option<&str>) {
        let cx = self.job.cx;
        cx.deferrals.record(
            &cx.queue,
            self.received.envelope.id(),
            reason,
            self.started,
            cx.handling.in_progress_wait,
        );
    }

    /// Settles the delivery or decides to retry it in place, and reports the attempt.
    pub(crate) async fn settle(&mut self, verdict: &Verdict) -> Option<Box<Retry>> {
        let Job { cx, source, attempts, .. } = *self.job;
        let interceptors = cx.client.consume_interceptors();
        if let (Some(context), Some(reason)) = (&self.intercepted, verdict.reason()) {
            interceptor::on_error(interceptors, context, reason);
        }
        match verdict {
            Verdict::InProgress | Verdict::CommitUnknown => self.record_deferral(None),
            _ => cx.deferrals.remove(self.received.envelope.id()),
        }
        if matches!(verdict, Verdict::Accepted) {
            self.received.accepted();
        }
        let retry = in_place::retry(self.job, &self.received, verdict);
        let settlement = match &retry {
            Some(retry) => retry.settlement,
            None => match source.settle(&self.received, verdict, attempts) {
                Settle::Done(settlement) => settlement,
                Settle::Pending(settling) => settling.await,
            },
        };
        cx.counters.settled(settlement);
        let outcome = outcome(settlement, verdict);
        cx.meter.settled(self.received.envelope.message_type(), outcome, self.started.elapsed());
        let returned = (settlement == Settlement::Returned)
            .then_some("the message was not acknowledged and will be redelivered");
        self.span.end(outcome, verdict.reason().or(returned).map(Cause::Reason));
        if let Some(context) = &self.intercepted {
            interceptor::after_handle(interceptors, context, settlement);
        }
        retry
    }
}

fn count_attempt(job: &Job<'_>, received: &Received) {
    job.cx.meter.attempted(received.envelope.attempt);
    if job.attempts == 1 {
        job.cx.handling.identity.observe(received, &job.cx.meter);
    }
}

/// Begins the span of a delivery. One from a stream has an offset.
fn begin_span(job: &Job<'_>, received: &Received) -> MessageSpan {
    let Received { envelope, queue, exchange, routing_key, tag, .. } = received;
    let operation = Operation::Process {
        queue,
        attempt: envelope.attempt(),
        delivery_tag: *tag,
        offset: job.offset,
    };
    MessageSpan::begin(operation, job.cx.client.server(), (exchange, routing_key), envelope)
}

fn outcome(settlement: Settlement, verdict: &Verdict) -> ConsumeOutcome {
    match settlement {
        // A stream consumer skipped it.
        Settlement::Acknowledged if verdict.reason().is_some() => ConsumeOutcome::Failed,
        Settlement::Acknowledged => ConsumeOutcome::Acked,
        Settlement::Retried => ConsumeOutcome::Retried,
        Settlement::Snoozed => ConsumeOutcome::Snoozed,
        Settlement::Rejected => ConsumeOutcome::Rejected,
        Settlement::DeadLettered => ConsumeOutcome::DeadLettered,
        Settlement::Parked => ConsumeOutcome::Parked,
        Settlement::InProgress => ConsumeOutcome::InProgress,
        Settlement::Returned | Settlement::Halted => ConsumeOutcome::Failed,
    }
}
