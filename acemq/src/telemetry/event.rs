//! Span events.

use std::time::Duration;

use tracing::Span;

use super::{RunOutcome, otel};
use crate::error::Error;

/// An event on an exported span. Callers log it separately.
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "opentelemetry"), expect(dead_code, reason = "read by the exporter"))]
pub(crate) enum SpanEvent<'a> {
    Retried { attempt: u32, delay: Duration, reason: &'a str },
    DeadLettered { attempt: u32, reason: &'a str },
    Parked { attempt: u32, reason: &'a str },
    SetAsideFailed { target: &'a str },
    DelayQueueMissing { delay_queue: &'a str },
    OutboxPublishFailed { error: &'a Error },
    RunFinished { pipeline: &'a str, step: &'a str, outcome: RunOutcome, age: Duration },
}

impl SpanEvent<'_> {
    /// Adds the event to the current span.
    pub(crate) fn add(self) {
        self.add_to(&Span::current());
    }

    pub(crate) fn add_to(self, span: &Span) {
        otel::add_event(span, self);
    }
}
