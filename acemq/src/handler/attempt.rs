//! One attempt: its span, metrics and interceptors.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use tracing::Span;

use super::{job::Job, message::Received, verdict::Verdict};
use crate::{
    error::HandlerError,
    interceptor::{ConsumeContext, ConsumeInterceptor, Settlement},
    telemetry::{Cause, ConsumeOutcome, MessageSpan, Operation},
};

pub(crate) struct Attempt<'a> {
    pub(crate) job: &'a Job<'a>,
    /// The message before any interceptor has changed it.
    pub(super) delivered: &'a Arc<Received>,
    /// The message, with any changes by interceptors.
    pub(crate) received: Arc<Received>,
    started: Instant,
    span: MessageSpan,
    /// Set once `before_handle` has run. Boxed, because most clients have no interceptors.
    intercepted: Option<Box<ConsumeContext>>,
}

/// An attempt whose delivery has yet to be settled or held.
pub(crate) struct Ended<'a> {
    pub(crate) attempt: Attempt<'a>,
    pub(crate) verdict: Verdict,
}

impl<'a> Attempt<'a> {
    pub(crate) fn begin(job: &'a Job<'a>, delivered: &'a Arc<Received>) -> Self {
        let attempt = Self::uncounted(job, delivered);
        attempt.count();
        attempt
    }

    /// Begins an attempt that may be [abandoned](Self::abandon), so that the metrics must not count it yet.
    pub(super) fn uncounted(job: &'a Job<'a>, delivered: &'a Arc<Received>) -> Self {
        let (received, span) = (Arc::clone(delivered), begin_span(job, delivered));
        Self { job, delivered, received, started: Instant::now(), span, intercepted: None }
    }

    pub(super) fn count(&self) {
        let Job { cx, attempts, .. } = self.job;
        cx.meter.attempted(self.received.envelope.attempt);
        if *attempts == 1 {
            cx.handling.identity.observe(&self.received, &cx.meter);
        }
    }

    /// Leaves the time of other messages' handlers out of this attempt's duration.
    pub(super) fn exclude(&mut self, time: Duration) {
        self.started += time;
    }

    /// Ends the attempt of a failed batch's member without settling it.
    pub(super) fn abandon(mut self, reason: &str) {
        self.span.end(ConsumeOutcome::Failed, Some(Cause::Reason(reason)));
        self.notify(|interceptor, context| interceptor.after_handle(context, Settlement::Returned));
    }

    /// Calls the interceptors in reverse order, if they have seen the message. A panic here cannot change the
    /// verdict.
    fn notify(&self, call: impl Fn(&dyn ConsumeInterceptor, &ConsumeContext)) {
        let Some(context) = &self.intercepted else { return };
        for interceptor in self.job.cx.client.consume_interceptors().iter().rev() {
            if catch_unwind(AssertUnwindSafe(|| call(&**interceptor, context))).is_err() {
                tracing::error!("a consume interceptor panicked after the handler");
            }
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
        let allowed = interceptors.iter().try_for_each(|interceptor| {
            catch_unwind(AssertUnwindSafe(|| interceptor.before_handle(context)))
                .unwrap_or_else(|_| Err(HandlerError::fatal("it panicked")))
        });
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

    pub(crate) fn end(self, verdict: Verdict) -> Ended<'a> {
        if let Some(reason) = verdict.reason() {
            self.notify(|interceptor, context| interceptor.on_error(context, reason));
        }
        match verdict {
            Verdict::InProgress | Verdict::CommitUnknown => self.record_deferral(None),
            _ => self.job.cx.deferrals.remove(self.received.envelope.id()),
        }
        if matches!(verdict, Verdict::Accepted) {
            self.received.accepted();
        }
        Ended { attempt: self, verdict }
    }
}

impl Ended<'_> {
    /// Reports the attempt, after the delivery is settled or held.
    pub(crate) fn report(&mut self, settlement: Settlement) {
        let Self { attempt, verdict } = self;
        let (cx, outcome) = (attempt.job.cx, outcome(settlement, verdict));
        cx.counters.settled(settlement);
        cx.meter.settled(
            attempt.received.envelope.message_type(),
            outcome,
            attempt.started.elapsed(),
        );
        if outcome == ConsumeOutcome::Acked {
            cx.meter.handled(|| attempt.received.age());
        }
        let returned = (settlement == Settlement::Returned)
            .then_some("the message was not acknowledged and will be redelivered");
        attempt.span.end(outcome, verdict.reason().or(returned).map(Cause::Reason));
        attempt.notify(|interceptor, context| interceptor.after_handle(context, settlement));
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
