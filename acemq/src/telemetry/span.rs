//! The span of one operation on a message or batch.
//!
//! It has few fields, because a log repeats them on every line. OpenTelemetry attributes are added
//! only if its layer is installed.
//!
//! Each message has its own `publish` span, also in `send_all`, as a reply or as a pipeline step's
//! output. A scheduled message's `publish` is its scheduling, and each move between delay queues is
//! an `acemq.schedule.due process`. A `process` span covers decoding, the handler and settlement.
//! In a batch, it begins after the message's idempotency key is claimed.
//!
//! A span whose parent comes from a message or an outbox row also links to that parent, and a
//! `request` links to its reply's `publish`. If a filter drops these spans, sends still carry the
//! caller's context.
//!
//! The parent of a `create`, `request` or direct `publish` is the current span, and that of a
//! relay's `publish` is the record's `create`. A `process` has the message's `publish` as its
//! parent, also for a retry or replay. A batch's span has no parent, and links to each message's
//! `process`. In logs, the spans are named `create`, `publish`, `request`, `consume` and `batch`. A
//! recurring message begins a new trace, as a timer does.

use std::time::Duration;

use tracing::{Span, field::Empty, level_filters::LevelFilter};

use super::{Outcome, PublishOutcome, otel};
use crate::{
    envelope::{Envelope, Headers, KnownHeader},
    error::Error,
    transport::Outgoing,
};

/// The operation that a span covers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation<'a> {
    /// Creating an outbox record.
    Create,
    Publish,
    /// Publishing an outbox record.
    Relay,
    Request,
    Process {
        queue: &'a str,
        attempt: u32,
        delivery_tag: u64,
        offset: Option<u64>,
    },
    ProcessBatch {
        queue: &'a str,
        messages: usize,
    },
}

/// The message that a span is about.
#[cfg_attr(not(feature = "opentelemetry"), expect(dead_code, reason = "read by the exporter"))]
pub(super) struct Subject<'a> {
    /// The broker's host and port.
    pub(super) server: Option<(&'a str, u16)>,
    pub(super) exchange: &'a str,
    pub(super) routing_key: &'a str,
    pub(super) id: &'a str,
    pub(super) correlation_id: &'a str,
    pub(super) message_type: &'a str,
    pub(super) headers: &'a Headers,
}

/// The cause of a failure.
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "opentelemetry"), expect(dead_code, reason = "read by the exporter"))]
pub(crate) enum Cause<'a> {
    Error(&'a Error),
    Reason(&'a str),
}

/// A span that ends with an outcome: `failed`, if it is dropped without one.
pub(crate) struct MessageSpan(Span);

impl MessageSpan {
    /// A placeholder until the message is known.
    pub(crate) fn none() -> Self {
        Self(Span::none())
    }

    /// Starts the span of a message from its envelope.
    pub(crate) fn begin(
        operation: Operation<'_>,
        server: Option<(&str, u16)>,
        (exchange, routing_key): (&str, &str),
        envelope: &Envelope,
    ) -> Self {
        Self::of(operation, || Subject {
            server,
            exchange,
            routing_key,
            id: envelope.id(),
            correlation_id: envelope.correlation_id(),
            message_type: envelope.message_type(),
            headers: envelope.headers(),
        })
    }

    /// Starts the span of a composed message, and injects the trace context.
    pub(crate) fn send(
        operation: Operation<'_>,
        server: Option<(&str, u16)>,
        message: &mut Outgoing,
    ) -> Self {
        let headers = &message.properties.headers;
        let text = |known| headers.get_str(known).unwrap_or_default();
        let span = Self::of(operation, || Subject {
            server,
            exchange: &message.exchange,
            routing_key: &message.routing_key,
            id: message.properties.message_id.as_deref().unwrap_or_default(),
            correlation_id: text(KnownHeader::Correlation),
            message_type: text(KnownHeader::Type),
            headers: headers.others(),
        });
        span.inject(operation, message.properties.headers.others_mut());
        span
    }

    /// Starts the span that a batch handler runs in.
    pub(crate) fn batch(queue: &str, server: Option<(&str, u16)>, messages: usize) -> Self {
        let headers = &Headers::new();
        Self::of(Operation::ProcessBatch { queue, messages }, || Subject {
            server,
            exchange: "",
            routing_key: "",
            id: "",
            correlation_id: "",
            message_type: "",
            headers,
        })
    }

    /// Emits the span of creating an outbox record, and injects its context into `headers`.
    pub(crate) fn create(destination: (&str, &str), envelope: &Envelope, headers: &mut Headers) {
        let mut span = Self::begin(Operation::Create, None, destination, envelope);
        span.inject(Operation::Create, headers);
        // It has no outcome: the transaction decides.
        span.0 = Span::none();
    }

    fn of<'a>(operation: Operation<'_>, subject: impl FnOnce() -> Subject<'a>) -> Self {
        if LevelFilter::current() < LevelFilter::INFO {
            return Self::none();
        }
        let subject = subject();
        let Subject { exchange, routing_key, id: message_id, message_type, .. } = subject;
        // By default it repeats the message id.
        let correlation_id = Some(subject.correlation_id).filter(|id| *id != message_id);
        macro_rules! span {
            ($name:literal, $($fields:tt)*) => {
                tracing::info_span!(
                    target: "acemq::message", $name, $($fields)*,
                    correlation_id, outcome = Empty, otel.name = Empty, otel.kind = Empty,
                )
            };
        }
        let span = match operation {
            Operation::Create => span!("create", exchange, routing_key, message_id),
            Operation::Publish | Operation::Relay => {
                span!("publish", exchange, routing_key, message_id)
            }
            Operation::Request => span!("request", exchange, routing_key, message_id),
            Operation::Process { queue, attempt, offset, .. } => {
                span!("consume", %queue, offset, message_id, message_type, attempt)
            }
            Operation::ProcessBatch { queue, messages } => span!("batch", %queue, messages),
        };
        otel::begin(&span, operation, &subject);
        Self(span)
    }

    /// The span that the operation's work runs in.
    pub(crate) fn span(&self) -> &Span {
        &self.0
    }

    /// Writes the trace context into a message's headers.
    pub(crate) fn inject(&self, operation: Operation<'_>, headers: &mut Headers) {
        otel::inject(&self.0, operation, headers);
    }

    /// Links to the span that sent the message with these headers.
    pub(crate) fn link_to(&self, headers: &Headers) {
        otel::link_to(&self.0, headers);
    }

    /// How long the message was in the outbox.
    pub(crate) fn set_outbox_lag(&self, lag: Duration) {
        otel::set_outbox_lag(&self.0, lag);
    }

    /// Ends the span of a publish that waited for its confirm.
    pub(crate) fn end_publish(&mut self, error: Option<&Error>) {
        self.end(
            error.map_or(PublishOutcome::Confirmed, PublishOutcome::of),
            error.map(Cause::Error),
        );
    }

    /// Ends the span. Later calls have no effect.
    pub(crate) fn end(&mut self, outcome: impl Outcome, cause: Option<Cause<'_>>) {
        if self.0.is_disabled() {
            return;
        }
        // An exported span ends at its last exit, not at its drop.
        let span = std::mem::replace(&mut self.0, Span::none()).entered();
        span.record("outcome", outcome.name());
        otel::end(&span, outcome.name(), outcome.is_error(), cause);
    }
}

impl Drop for MessageSpan {
    fn drop(&mut self) {
        self.end(PublishOutcome::Failed, Some(Cause::Reason("the operation was cancelled")));
    }
}
