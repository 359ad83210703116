//! The age of a claimed record, which the relay deducts from its expiration.
//!
//! Standard SQL cannot read the database's clock as a number, so a record's time is its writer's. A
//! writer whose clock is behind makes a new record look old. But a record that no relay has touched
//! cannot be older than this relay's last claim that left nothing behind, and one clock measures that.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::util::sync::Mutex;

/// The start of the last claim that took every available record. Clones share it.
#[derive(Clone, Default)]
pub(super) struct CaughtUp(Arc<Mutex<Option<Instant>>>);

impl CaughtUp {
    pub(super) fn set(&self, claim_started: Instant) {
        *self.0.lock() = Some(claim_started);
    }

    /// The longest time that a record can have waited if no relay has claimed it yet.
    pub(super) fn longest_wait(&self) -> Duration {
        self.0.lock().map_or(Duration::MAX, |since| since.elapsed())
    }
}
