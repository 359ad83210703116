//! Bounds the share of time that an idle relay spends on claims.
//!
//! A claim reads past the records that are blocked behind a failed one, so even an empty claim can
//! be expensive. Each one therefore incurs a rest that is proportional to its duration.

use std::time::Duration;

use tokio::time::Instant;

/// The rest, as a multiple of the claim's duration.
const REST_FACTOR: u32 = 12;
/// Bounds the delay of new records if claims are slow for another reason, such as a busy pool.
const MAX_REST: Duration = Duration::from_secs(10);
/// A signal may postpone this many rests, or [`MIN_CREDIT`] if that is more. It comes before its
/// commit, so the first claim after it may find nothing.
const POSTPONED_RESTS: u32 = 2;
const MIN_CREDIT: Duration = Duration::from_secs(1);

pub(super) struct IdleBudget {
    rested_at: Instant,
    last_claim: Duration,
    credit: Duration,
}

impl IdleBudget {
    pub(super) fn new() -> Self {
        Self { rested_at: Instant::now(), last_claim: Duration::ZERO, credit: MIN_CREDIT }
    }

    pub(super) fn on_empty_claim(&mut self, started: Instant) {
        // One slow claim is no sign of a backlog. It may have had to connect.
        let took = started.elapsed();
        let cost = took.min(std::mem::replace(&mut self.last_claim, took));
        let cycle = cost + (cost * REST_FACTOR).min(MAX_REST);
        self.rested_at = self.rested_at.max(started) + cycle;
        self.credit = (cycle * POSTPONED_RESTS).max(MIN_CREDIT);
    }

    /// A relay that finds records is not idle, so it owes no rest.
    pub(super) fn on_records(&mut self) {
        self.rested_at = Instant::now();
    }

    pub(super) fn before_poll(&self) -> Duration {
        self.owed().min(MAX_REST)
    }

    pub(super) fn before_signal(&self) -> Duration {
        self.owed().saturating_sub(self.credit).min(MAX_REST)
    }

    fn owed(&self) -> Duration {
        self.rested_at.saturating_duration_since(Instant::now())
    }
}
