//! What a stream's consumer has done so far.

use std::sync::atomic::{AtomicU64, Ordering};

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
    /// Retention gaps detected. See [`StreamGap`](super::StreamGap).
    pub gaps: u64,
    /// Channel or connection losses that required resubscribing.
    pub losses: u64,
    /// Messages currently being handled.
    pub in_flight: u64,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) handled: AtomicU64,
    pub(super) duplicates: AtomicU64,
    pub(super) skipped: AtomicU64,
    pub(super) filtered: AtomicU64,
    pub(super) retried: AtomicU64,
    pub(super) gaps: AtomicU64,
    pub(super) losses: AtomicU64,
    pub(super) in_flight: AtomicU64,
}

pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Counters {
    pub(super) fn read(&self) -> StreamCounters {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        StreamCounters {
            handled: read(&self.handled),
            duplicates: read(&self.duplicates),
            skipped: read(&self.skipped),
            filtered: read(&self.filtered),
            retried: read(&self.retried),
            gaps: read(&self.gaps),
            losses: read(&self.losses),
            in_flight: read(&self.in_flight),
        }
    }
}
