//! Stream consumer counters.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::handler::ConsumerCounters;

/// A snapshot returned by [`StreamConsumer::counters`](super::StreamConsumer::counters).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamCounters {
    /// Messages handled successfully.
    pub handled: u64,
    /// Messages whose transaction had already committed, including commits by this consumer whose
    /// outcome was initially unknown.
    pub duplicates: u64,
    /// Messages skipped after a handler or decode failure.
    pub skipped: u64,
    /// Delivered messages that did not match the filter.
    pub filtered: u64,
    /// Failed attempts that were retried.
    pub retried: u64,
    /// Gaps detected. See [`StreamGap`](super::StreamGap).
    pub gaps: u64,
    /// Channel or connection losses that required resubscribing.
    pub losses: u64,
    /// Messages currently being handled.
    pub in_flight: u64,
}

/// The counters that queue consumers do not have.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) handled: AtomicU64,
    pub(super) skipped: AtomicU64,
    pub(super) filtered: AtomicU64,
    pub(super) gaps: AtomicU64,
}

impl Counters {
    pub(super) fn read(&self, shared: ConsumerCounters) -> StreamCounters {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        StreamCounters {
            handled: read(&self.handled),
            duplicates: shared.duplicates,
            skipped: read(&self.skipped),
            filtered: read(&self.filtered),
            retried: shared.retried,
            gaps: read(&self.gaps),
            losses: shared.losses,
            in_flight: shared.in_flight,
        }
    }
}
