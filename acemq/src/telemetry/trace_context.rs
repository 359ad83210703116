//! W3C Trace Context in the headers of a message.
//!
//! OpenTelemetry's propagator for it is part of the SDK, on which a library should not depend, and
//! the global propagator does nothing until the application sets it.
//!
//! Both headers are read as text or bytes. A malformed `tracestate` is dropped, and the trace
//! continues. One of over 512 bytes loses whole entries from its end. The context of a trace that
//! is not sampled is passed on too, and a delayed message's new trace gets its own sampling
//! decision.
//!
//! If the application sets `traceparent` on a send, that is the parent when there is no current
//! span. Otherwise it becomes a link, if it belongs to another trace.
//!
//! A relay, pipeline step or scheduler that runs without tracing passes both headers on unchanged.

use opentelemetry::trace::{SpanContext, SpanId, TraceFlags, TraceId, TraceState};

use crate::envelope::{self, Headers};

const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";
/// A copy of a `traceparent` that is to be linked to instead of continued. It stops applying when a
/// later span writes its own context, so nobody has to remove it.
const TRACE_LINK: &str = "acemq-trace-link";

/// The `tracestate` length that W3C requires to be propagated. More could overflow the header
/// frame.
const MAX_STATE: usize = 512;

/// Extracts the context. A malformed one is ignored.
pub(super) fn read(headers: &Headers) -> Option<SpanContext> {
    let parent = envelope::text(headers, TRACEPARENT)?;
    let mut fields = parent.trim().split('-');
    let mut hex = |digits: usize| {
        let is_hex = |digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
        fields.next().filter(|field| field.len() == digits && field.bytes().all(is_hex))
    };
    let version = hex(2)?;
    let trace = hex(32)?;
    let span = hex(16)?;
    let flags = hex(2)?;
    // Later versions may have more fields.
    if version == "ff" || version == "00" && fields.next().is_some() {
        return None;
    }
    let context = SpanContext::new(
        TraceId::from_hex(trace).ok()?,
        SpanId::from_hex(span).ok()?,
        TraceFlags::new(u8::from_str_radix(flags, 16).ok()?) & TraceFlags::SAMPLED,
        true,
        state(headers).unwrap_or_default(),
    );
    context.is_valid().then_some(context)
}

/// Makes the message's next span begin a new trace, with a link to the context in the headers.
pub(super) fn end_trace(headers: &mut Headers) {
    if let Some(parent) = headers.get(TRACEPARENT) {
        headers.insert(TRACE_LINK.to_owned(), parent.clone());
    }
}

/// Whether [`end_trace`] was called for the context in the headers.
pub(super) fn has_ended(headers: &Headers) -> bool {
    envelope::text(headers, TRACE_LINK)
        .is_some_and(|link| Some(link) == envelope::text(headers, TRACEPARENT))
}

fn state(headers: &Headers) -> Option<TraceState> {
    let state = envelope::text(headers, TRACESTATE)?;
    if !state.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~')) {
        return None;
    }
    let whole_entries = match state.get(..=MAX_STATE) {
        Some(too_long) => too_long.rsplit_once(',')?.0,
        None => &state,
    };
    whole_entries.parse().ok()
}

/// Injects a context, replacing any other. An invalid one is ignored.
pub(super) fn write(context: &SpanContext, headers: &mut Headers) {
    if !context.is_valid() {
        return;
    }
    let flags = context.trace_flags() & TraceFlags::SAMPLED;
    let parent = format!("00-{}-{}-{flags:02x}", context.trace_id(), context.span_id());
    headers.insert(TRACEPARENT.to_owned(), parent.into());
    let state = context.trace_state().header();
    if state.is_empty() {
        headers.remove(TRACESTATE);
    } else {
        headers.insert(TRACESTATE.to_owned(), state.into());
    }
}
