//! The OpenTelemetry side of a span: parent, links, name, kind, attributes, events and status.
//!
//! Nothing here allocates unless the `tracing-opentelemetry` layer is installed or a trace is
//! active.
//!
//! The layer of another version of `tracing-opentelemetry` is invisible here. If acemq finds no
//! layer, it logs that once at `INFO`, with the first message.
//!
//! Two things follow the other AceMQ libraries instead of OpenTelemetry's messaging conventions:
//! the operation comes last in a span's name, and the destination is not `{exchange}:{routing
//! key}`. `messaging.system` is `rabbitmq` on the in-memory broker too. A `create` span has neither
//! an outcome nor a server. The instrumentation scope is that of the application's tracer.
//!
//! The short fields that logs show, such as `queue` and `message_id`, are exported too. They
//! include `correlation_id` unless it equals the message id. Error texts are cut at 1,000 bytes.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use opentelemetry::{
    Context, KeyValue,
    trace::{SpanRef, Status, TraceContextExt as _},
};
use tracing::Span;
use tracing_opentelemetry::{OpenTelemetrySpanExt as _, SetParentError};

use super::{
    Cause, Operation, Outcome as _, SpanEvent, generated::stem_of, span::Subject, trace_context,
};
use crate::envelope::Headers;

const ATTEMPT: &str = "messaging.acemq.attempt";

/// The longest text on a span, in bytes. Reasons and headers can have any length.
const MAX_TEXT: usize = 1_000;

impl Operation<'_> {
    /// Whether the message's trace context takes precedence over the caller's.
    fn follows_message(self) -> bool {
        matches!(self, Self::Relay | Self::Process { .. })
    }
}

/// Sets the parent and attributes before the span is entered, so that a sampler sees them.
pub(super) fn begin(span: &Span, operation: Operation<'_>, subject: &Subject<'_>) {
    if span.is_disabled() {
        return;
    }
    let current = current();
    match span.set_parent(current.clone()) {
        Ok(()) => {}
        Err(SetParentError::LayerNotFound) => return report_missing_layer(),
        Err(_) => return,
    }
    if let Some(carried) = trace_context::read(subject.headers) {
        let caller = current.span().span_context().clone();
        let traces_differ = caller.is_valid() && caller.trace_id() != carried.trace_id();
        if operation.follows_message() || traces_differ {
            span.add_link(carried.clone());
        }
        let is_parent = match operation.follows_message() {
            true => !trace_context::has_ended(subject.headers),
            false => !caller.is_valid(),
        };
        if is_parent {
            span.add_link(caller);
            // Cannot fail: the same call succeeded above.
            let _ = span.set_parent(current.with_remote_span_context(carried));
        }
    }
    describe(span, operation, subject);
}

/// Not a warning, because a healthy service may run without an exporter.
fn report_missing_layer() {
    static IS_REPORTED: AtomicBool = AtomicBool::new(false);
    if !IS_REPORTED.load(Ordering::Relaxed) && !IS_REPORTED.swap(true, Ordering::Relaxed) {
        tracing::info!(
            "the subscriber has no tracing-opentelemetry 0.34 layer, so traces do not follow \
             messages; if it has a layer of another version, change to this one"
        );
    }
}

fn describe(span: &Span, operation: Operation<'_>, subject: &Subject<'_>) {
    let (name, operation_type, kind) = match operation {
        Operation::Create => ("create", "create", "producer"),
        Operation::Publish | Operation::Relay => ("publish", "send", "producer"),
        Operation::Request => ("request", "send", "client"),
        Operation::Process { .. } | Operation::ProcessBatch { .. } => {
            ("process", "process", "consumer")
        }
    };
    let destination = match (operation, subject.exchange, subject.routing_key) {
        (Operation::Process { queue, .. } | Operation::ProcessBatch { queue, .. }, _, _) => queue,
        (_, "", "") => "amq.default",
        (_, "", routing_key) => routing_key,
        (_, exchange, _) => exchange,
    };
    let template = stem_of(destination).map(|stem| format!("{stem}*"));
    span.record("otel.name", format!("{} {name}", template.as_deref().unwrap_or(destination)));
    span.record("otel.kind", kind);
    span.set_attribute("messaging.system", "rabbitmq");
    // Dashboards of the other AceMQ libraries use the first. The semantic conventions replaced it
    // by the other two.
    span.set_attribute("messaging.operation", name);
    span.set_attribute("messaging.operation.name", name);
    span.set_attribute("messaging.operation.type", operation_type);
    for (key, text) in [
        ("messaging.destination.name", destination),
        ("messaging.rabbitmq.destination.routing_key", subject.routing_key),
        ("messaging.message.id", subject.id),
        ("messaging.message.conversation_id", subject.correlation_id),
        ("messaging.acemq.message_type", subject.message_type),
    ] {
        if !text.is_empty() {
            span.set_attribute(key, truncate(text));
        }
    }
    if let Some(template) = template {
        span.set_attribute("messaging.destination.template", template);
        span.set_attribute("messaging.destination.anonymous", true);
    }
    if let Some((host, port)) = subject.server {
        span.set_attribute("server.address", host.to_owned());
        span.set_attribute("server.port", integer(port));
    }
    if let Operation::ProcessBatch { messages, .. } = operation {
        span.set_attribute("messaging.batch.message_count", integer(messages));
    }
    if let Operation::Process { attempt, delivery_tag, offset, .. } = operation {
        span.set_attribute(ATTEMPT, integer(attempt));
        span.set_attribute("messaging.rabbitmq.message.delivery_tag", integer(delivery_tag));
        if let Some(offset) = offset {
            span.set_attribute("messaging.acemq.stream_offset", integer(offset));
        }
    }
}

pub(super) fn inject(span: &Span, operation: Operation<'_>, headers: &mut Headers) {
    let mut context = span.context();
    if !context.has_active_span() && !operation.follows_message() {
        // Propagates the application's trace even if the library's spans are filtered out.
        context = current();
    }
    trace_context::write(context.span().span_context(), headers);
}

/// Makes a delayed message begin a new trace, which links to the sender's. Otherwise a trace would
/// last as long as the delay, and for ever if the handler delays another message.
pub(crate) fn end_trace(headers: &mut Headers) {
    trace_context::end_trace(headers);
}

pub(super) fn link_to(span: &Span, headers: &Headers) {
    if_recording(span, |span| {
        if let Some(sender) = trace_context::read(headers) {
            span.add_link(sender, Vec::new());
        }
    });
}

pub(super) fn set_outbox_lag(span: &Span, lag: Duration) {
    if_recording(span, |span| span.set_attribute(millis("messaging.acemq.outbox_lag_ms", lag)));
}

pub(super) fn add_event(span: &Span, event: SpanEvent<'_>) {
    let text = |key: &'static str, text: &str| KeyValue::new(key, truncate(text));
    let why = |reason: &str| text("messaging.acemq.reason", reason);
    let at = |attempt: u32| KeyValue::new(ATTEMPT, integer(attempt));
    if_recording(span, |span| {
        let (name, attributes) = match event {
            SpanEvent::Retried { attempt, delay, reason } => {
                let delay = millis("messaging.acemq.retry_delay_ms", delay);
                ("message.retried", vec![at(attempt), why(reason), delay])
            }
            SpanEvent::DeadLettered { attempt, reason } => {
                ("message.dead_lettered", vec![at(attempt), why(reason)])
            }
            SpanEvent::Parked { attempt, reason } => {
                ("message.parked", vec![at(attempt), why(reason)])
            }
            SpanEvent::SetAsideFailed { target } => {
                ("message.set_aside_failed", vec![text("messaging.acemq.target", target)])
            }
            SpanEvent::DelayQueueMissing { delay_queue } => {
                ("retry.rung_missing", vec![text("messaging.acemq.rung", delay_queue)])
            }
            SpanEvent::OutboxPublishFailed { error } => {
                ("outbox.publish_failed", vec![why(&error.to_string())])
            }
            SpanEvent::RunFinished { pipeline, step, outcome, age } => {
                let attributes = vec![
                    text("pipeline", pipeline),
                    text("step", step),
                    KeyValue::new("outcome", outcome.name()),
                    millis("messaging.acemq.run_age_ms", age),
                ];
                ("pipeline.run_finished", attributes)
            }
        };
        span.add_event(name, attributes);
    });
}

pub(super) fn end(span: &Span, outcome: &'static str, is_error: bool, cause: Option<Cause<'_>>) {
    if_recording(span, |span| {
        span.set_attribute(KeyValue::new("messaging.acemq.outcome", outcome));
        if is_error {
            let (error_type, description) = match cause {
                Some(Cause::Error(error)) => {
                    (format!("{:?}", error.kind()), truncate(&error.to_string()))
                }
                Some(Cause::Reason(reason)) => (outcome.to_owned(), truncate(reason)),
                None => (outcome.to_owned(), String::new()),
            };
            span.set_attribute(KeyValue::new("error.type", error_type));
            span.set_status(Status::error(description));
        }
    });
}

/// The caller's context, whether or not the layer activates those of `tracing`'s spans.
fn current() -> Context {
    let active = Context::current();
    if active.has_active_span() {
        return active;
    }
    Some(Span::current().context()).filter(Context::has_active_span).unwrap_or(active)
}

fn if_recording(span: &Span, record: impl FnOnce(SpanRef<'_>)) {
    let context = span.context();
    if context.span().is_recording() {
        record(context.span());
    }
}

fn truncate(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_TEXT)].to_owned()
}

fn millis(key: &'static str, duration: Duration) -> KeyValue {
    KeyValue::new(key, integer(duration.as_millis()))
}

fn integer(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
