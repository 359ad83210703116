//! The figures behind a relay's gauges.

use std::time::Duration;

/// The result of [`OutboxStore::sample`](super::OutboxStore::sample). A count may stop at the
/// requested limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutboxSample {
    /// Records that are due and have attempts left, whether claimed or not.
    pub backlog: u64,
    /// The age of the oldest record of the backlog, by the store's clock.
    pub oldest: Option<Duration>,
    /// Records with no attempts left.
    pub stuck: u64,
    /// Delayed records that are not due yet.
    pub scheduled: u64,
}
