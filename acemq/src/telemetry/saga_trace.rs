//! Links the spans of a saga's workers to the trace that created the instance. A parent would keep
//! that trace open for as long as the instance waits.

use tracing::Span;

use super::{Operation, otel};
use crate::envelope::{self, Headers};

const TRACEPARENT: &str = "traceparent";

/// The caller's W3C trace context, if it has one.
pub(crate) fn current() -> Option<String> {
    let mut headers = Headers::new();
    otel::inject(&Span::current(), Operation::Create, &mut headers);
    envelope::text(&headers, TRACEPARENT)
}

/// Links the current span to a context that [`current`] returned.
pub(crate) fn link_to(traceparent: &str) {
    let mut headers = Headers::new();
    headers.insert(TRACEPARENT.to_owned(), traceparent.into());
    otel::link_to(&Span::current(), &headers);
}
