//! The failure policy of ordered and stream consumers.

use std::time::Duration;

/// The first delay of [`OnFailure::retry_forever`].
const FIRST_DELAY: Duration = Duration::from_millis(100);

/// The failure policy of an ordered consumer: retry in place, skip or stop.
///
/// Ordered consumers cannot use a [`RetryPolicy`](crate::RetryPolicy), whose retries go to the tail
/// of the queue. For streams, see
/// [`StreamConsumerBuilder::on_failure`](crate::StreamConsumerBuilder::on_failure).
///
/// ```
/// use std::time::Duration;
/// use acemq::consume::OnFailure;
///
/// let outlasts_outages = OnFailure::retry_forever(Duration::from_secs(30));
/// let stops_at_once = OnFailure::stop(); // the default
/// let three_attempts = OnFailure::retry_in_place(3, Duration::from_secs(1)); // and then stops
/// let and_then_skips = OnFailure::retry_in_place(3, Duration::from_secs(1)).then_skip();
/// # let _ = (outlasts_outages, stops_at_once, three_attempts, and_then_skips);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "pass this to a consumer's `on_failure`"]
pub struct OnFailure {
    pub(crate) attempts: u32,
    pub(crate) delay: Duration,
    pub(crate) then: Then,
    /// Set if a halted key resumes by itself, after at most this long.
    pub(crate) max_backoff: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    Skip,
    Stop,
}

impl OnFailure {
    /// Halts the key or partition after one failed attempt, until it is resumed.
    pub const fn stop() -> Self {
        Self { attempts: 1, delay: Duration::ZERO, then: Then::Stop, max_backoff: None }
    }

    /// Dead-letters the message after one failed attempt and continues with the next.
    pub const fn skip() -> Self {
        Self::stop().then_skip()
    }

    /// Makes up to `attempts` attempts in total, `delay` apart, then halts. Meanwhile the message
    /// blocks its key and occupies one concurrency slot.
    pub const fn retry_in_place(attempts: u32, delay: Duration) -> Self {
        Self { attempts, delay, ..Self::stop() }
    }

    /// Retries the message until it succeeds, while later messages with its key wait. The delay
    /// doubles from 100 ms up to `max_delay`, and jitter shortens it by up to half. A handler's
    /// [`retry_after`](crate::HandlerError::retry_after) can extend it.
    ///
    /// Meanwhile health is degraded and [`Consumer::halted`](crate::Consumer::halted) lists the key.
    /// Other keys continue until the waiting messages fill the prefetch. The delay occupies no
    /// concurrency slot, and a pause or shutdown does not wait for it.
    ///
    /// To dead-letter a message that will never succeed, restart the service with the environment
    /// variable `ACEMQ_SKIP_MESSAGES` set to `{queue}/{message id}`.
    ///
    /// The consumer fails to start if `max_delay` is zero, with [`then_skip`](Self::then_skip), or
    /// on a stream.
    pub const fn retry_forever(max_delay: Duration) -> Self {
        Self { max_backoff: Some(max_delay), ..Self::stop() }
    }

    /// Skips the message after the last attempt, instead of stopping.
    pub const fn then_skip(mut self) -> Self {
        self.then = Then::Skip;
        self
    }

    /// How long a key stays halted after this many attempts; `None` if it has to be resumed.
    pub(crate) fn backoff(self, attempts: u32) -> Option<Duration> {
        let factor = 2_u32.saturating_pow(attempts.saturating_sub(1));
        let delay = FIRST_DELAY.saturating_mul(factor).min(self.max_backoff?);
        Some(delay.mul_f64(0.5 + fastrand::f64() / 2.0))
    }
}

impl Default for OnFailure {
    /// [`OnFailure::stop`].
    fn default() -> Self {
        Self::stop()
    }
}
