//! Retries a store call during an outage.

use std::time::Duration;

use tokio::time::Instant;

use super::store_waits::StoreWaits;
use crate::{
    error::{Error, Result},
    runtime::{Backoff, store_call::bounded_as},
};

pub(crate) const MIN_BACKOFF: Duration = Duration::from_millis(50);
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Which store errors are retried, and for how long.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RetryBudget {
    /// Only transient errors, because a caller is waiting to hear of the others.
    For(Duration),
    /// Every error, until the future is dropped. A worker that gave up would leave its lease to
    /// expire, which counts as a crash of the step.
    Unbounded,
}

impl RetryBudget {
    pub(crate) const NONE: Self = Self::For(Duration::ZERO);

    /// Calls the store, and retries with exponential backoff. It reports to `waits` meanwhile.
    pub(crate) async fn retry<T, F>(
        self,
        waits: &StoreWaits,
        operation: &str,
        call: impl Fn() -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let started = Instant::now();
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let mut wait = None;
        loop {
            match bounded_as(operation, &call).await {
                Err(error) if self.covers(&error) && !self.is_spent(started) => {
                    if wait.replace(waits.begin(&error)).is_none() {
                        tracing::warn!(%error, "cannot {operation}; retrying");
                    }
                    backoff.pause().await;
                }
                result => return result,
            }
        }
    }

    pub(crate) fn covers(self, error: &Error) -> bool {
        match self {
            Self::For(_) => error.is_transient(),
            Self::Unbounded => true,
        }
    }

    pub(crate) fn is_spent(self, started: Instant) -> bool {
        match self {
            Self::For(limit) => started.elapsed() >= limit,
            Self::Unbounded => false,
        }
    }
}
