//! Replaces `otel.rs` without the feature `opentelemetry`. Trace headers pass through unchanged.

use std::time::Duration;

use tracing::Span;

use super::{Cause, Operation, SpanEvent, span::Subject};
use crate::envelope::Headers;

pub(super) fn begin(_: &Span, _: Operation<'_>, _: &Subject<'_>) {}

pub(super) fn inject(_: &Span, _: Operation<'_>, _: &mut Headers) {}

pub(crate) fn end_trace(_: &mut Headers) {}

pub(super) fn link_to(_: &Span, _: &Headers) {}

pub(super) fn set_outbox_lag(_: &Span, _: Duration) {}

pub(super) fn add_event(_: &Span, _: SpanEvent<'_>) {}

pub(super) fn end(_: &Span, _: &'static str, _: bool, _: Option<Cause<'_>>) {}
