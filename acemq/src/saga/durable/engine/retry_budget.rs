//! Retries a store call during an outage.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    error::Result,
    runtime::{Backoff, store_call::bounded_as},
};

pub(crate) const MIN_BACKOFF: Duration = Duration::from_millis(50);
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// The time for which transient store errors are retried.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RetryBudget {
    For(Duration),
    /// Until the future is dropped.
    Unbounded,
}

impl RetryBudget {
    /// Calls the store, and retries transient errors with exponential backoff.
    pub(crate) async fn retry<T, F>(self, operation: &str, call: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let started = Instant::now();
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            match bounded_as(operation, &call).await {
                Err(error) if error.is_transient() && !self.is_spent(started) => {
                    tracing::debug!(%error, "{operation}: retrying");
                    backoff.pause().await;
                }
                result => return result,
            }
        }
    }

    pub(crate) fn is_spent(self, started: Instant) -> bool {
        match self {
            Self::For(limit) => started.elapsed() >= limit,
            Self::Unbounded => false,
        }
    }
}
