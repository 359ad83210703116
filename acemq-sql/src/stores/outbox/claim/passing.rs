//! Bounds the share of time that claims spend on reading past busy keys.
//!
//! No index covers the ordering key, so such a pass reads the keys' whole backlog. If every claim did
//! that, a backlog would drain ever more slowly as it grew.

use std::time::Instant;

use parking_lot::Mutex;

/// The rest after a pass, as a multiple of its duration.
const REST_FACTOR: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct PassBudget {
    rested_at: Mutex<Option<Instant>>,
}

/// Dropping it begins the rest, so a pass that fails or times out is followed by plain claims too.
pub(super) struct Pass<'a> {
    budget: &'a PassBudget,
    started: Instant,
}

impl PassBudget {
    /// Returns `None` during the rest after the last pass.
    pub(super) fn begin(&self) -> Option<Pass<'_>> {
        let started = Instant::now();
        let is_rested = self.rested_at.lock().is_none_or(|rested_at| rested_at <= started);
        is_rested.then(|| Pass { budget: self, started })
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        *self.budget.rested_at.lock() = Some(Instant::now() + self.started.elapsed() * REST_FACTOR);
    }
}
