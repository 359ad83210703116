//! The rate limit.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::util::{clock::CENTURY, sync::Mutex};

/// Timers tick in milliseconds, so a faster rate has to catch up on this much.
const TIMER_SLACK: Duration = Duration::from_millis(5);

/// The prefetch covers at most this much work, far below the broker's consumer timeout.
const PREFETCH_SPAN: Duration = Duration::from_secs(60);

/// Limits how often handlers start. Pass it to
/// [`ConsumerBuilder::rate_limit`](crate::ConsumerBuilder::rate_limit).
///
/// Starts are evenly spaced, so idle time earns no burst. Clones share the limit, within one process.
///
/// ```
/// let bank_api = acemq::consume::RateLimit::per_second(50);
/// let for_charges = bank_api.clone();
/// let for_refunds = bank_api; // 50 a second together
/// # let _ = (for_charges, for_refunds);
/// ```
#[derive(Clone, Debug)]
#[must_use = "pass this to a consumer's `rate_limit`"]
pub struct RateLimit {
    /// `None` if the count or period is zero.
    interval: Option<Duration>,
    next: Arc<Mutex<Option<Instant>>>,
}

impl RateLimit {
    /// Allows `count` messages per `period`. If either is zero, the consumer fails to start.
    pub fn new(count: u32, period: Duration) -> Self {
        let interval = period.min(CENTURY).checked_div(count).filter(|_| !period.is_zero());
        Self { interval, next: Arc::default() }
    }

    /// Allows `count` messages per second.
    pub fn per_second(count: u32) -> Self {
        Self::new(count, Duration::from_secs(1))
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.interval.is_some()
    }

    pub(crate) fn max_prefetch(&self) -> u16 {
        let interval = self.interval.unwrap_or_default().as_nanos().max(1);
        u16::try_from(PREFETCH_SPAN.as_nanos() / interval).unwrap_or(u16::MAX).max(1)
    }

    /// Reserves the next start for `messages`, and returns how long to wait for it.
    pub(crate) fn reserve(&self, messages: u32) -> Duration {
        let now = Instant::now();
        let interval = self.interval.unwrap_or_default();
        let slack = TIMER_SLACK.saturating_sub(interval);
        let mut next = self.next.lock();
        let start = next.filter(|next| *next + slack >= now).unwrap_or(now);
        *next = Some(start + interval.saturating_mul(messages).min(CENTURY));
        start.saturating_duration_since(now)
    }
}
