//! The state of a rate limit, which is the time of its next start, and the stores that keep it.

use std::time::Duration;

use tokio::time::Instant;

use crate::{error::Result, util::erased_trait};

/// Timers tick in milliseconds, so a faster rate has to catch up on this much.
const TIMER_SLACK: Duration = Duration::from_millis(5);

/// Keeps the state of [shared rate limits](crate::consume::RateLimit::shared). The inboxes of
/// `acemq-sql` and [`MemoryIdempotencyStore`](super::MemoryIdempotencyStore) implement it.
/// Applications call [`RateLimit`](crate::consume::RateLimit) instead of these methods.
///
/// For each name, a store keeps one time by its own clock: the earliest next start. A time in the past
/// means the same as an unknown name, so the store may delete it. Each change must be atomic across
/// replicas.
///
/// A name has at most 200 bytes and no U+0000, and a duration is at most 100 years. The methods can be
/// written as `async fn`, and their futures may be dropped.
pub trait RateLimitStore: Send + Sync + 'static {
    /// Reserves the next start if it is at most `within` from now, and returns the time until then.
    /// The start after it is `interval` later. Otherwise changes nothing, and returns `None`.
    ///
    /// If the stored time has passed, the reserved start is now.
    fn reserve_start(
        &self,
        name: &str,
        interval: Duration,
        within: Duration,
    ) -> impl Future<Output = Result<Option<Duration>>> + Send;

    /// Moves the next start to `delay` from now, unless it is later already.
    fn delay_start(&self, name: &str, delay: Duration) -> impl Future<Output = Result<()>> + Send;

    /// Returns the time until the next start, or zero if it has passed. Read-only.
    fn next_start_in(&self, name: &str) -> impl Future<Output = Result<Duration>> + Send;
}

erased_trait! {
    pub(crate) trait ErasedRateLimitStore for RateLimitStore {
        async fn reserve_start(&self, name: &'a str, interval: Duration, within: Duration)
            -> Result<Option<Duration>>;
        async fn delay_start(&self, name: &'a str, delay: Duration) -> Result<()>;
        async fn next_start_in(&self, name: &'a str) -> Result<Duration>;
    }
}

/// A limit's next start in memory, on tokio's clock. Its methods are those of [`RateLimitStore`].
#[derive(Debug, Default)]
pub(crate) struct NextStart(Option<Instant>);

impl NextStart {
    pub(crate) fn reserve(&mut self, interval: Duration, within: Duration) -> Option<Duration> {
        let now = Instant::now();
        let slack = TIMER_SLACK.saturating_sub(interval);
        let start = self.0.filter(|next| *next + slack >= now).unwrap_or(now);
        let wait = start.saturating_duration_since(now);
        if wait > within {
            return None;
        }
        self.0 = Some(start + interval);
        Some(wait)
    }

    pub(crate) fn delay(&mut self, delay: Duration) {
        self.0 = self.0.max(Some(Instant::now() + delay));
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.0.map_or(Duration::ZERO, |next| next.saturating_duration_since(Instant::now()))
    }
}
