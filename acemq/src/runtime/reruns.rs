//! Running a transaction again after the database has rolled it back.
//!
//! A deadlock or a lost connection is seldom the fault of the handler or saga step, so it runs again without
//! using an attempt. The runs are limited, because some conflicts always repeat.

use std::time::Duration;

use super::backoff::Backoff;

const MAX_RUNS: u32 = 5;
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(80);

/// After this, a transaction that is being rolled back is dropped, and ends with its connection.
pub(crate) const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Reruns {
    /// The number of the current run, from 1.
    pub(crate) run: u32,
    backoff: Backoff,
}

impl Reruns {
    pub(crate) fn new() -> Self {
        Self { run: 1, backoff: Backoff::new(MIN_BACKOFF, MAX_BACKOFF) }
    }

    pub(crate) fn is_last(&self) -> bool {
        self.run == MAX_RUNS
    }

    /// Counts the next run, and returns how long to wait for it.
    pub(crate) fn next(&mut self) -> Duration {
        self.run += 1;
        self.backoff.next_delay()
    }

    /// Like [`next`](Self::next), but forgets the earlier runs, because an outage may have caused them all.
    pub(crate) fn start_over(&mut self) -> Duration {
        self.run = 0;
        self.next()
    }
}
