//! The time at which a delayed record is published.

use std::time::{Duration, SystemTime};

use crate::util::clock::CENTURY;

/// When a delayed record becomes due, by the store's clock. See
/// [`OutboxRecord::due`](super::OutboxRecord::due).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a store must handle every form")]
pub enum Due {
    /// This long after the record is added.
    After(Duration),
    /// At this time, or when the record is added if that is later.
    At(SystemTime),
}

impl Due {
    /// The due time of a record that is added at `now`. It is at most a century later.
    #[must_use]
    pub fn time(self, now: SystemTime) -> SystemTime {
        let delay = match self {
            Self::After(delay) => delay,
            Self::At(time) => time.duration_since(now).unwrap_or_default(),
        };
        now + delay.min(CENTURY)
    }
}
