//! The failure policy of ordered and stream consumers.

use std::time::Duration;

/// The first delay of [`OnFailure::retry_forever`].
const FIRST_DELAY: Duration = Duration::from_millis(100);

/// The failure policy of an ordered consumer: retry in place, skip or stop.
///
/// Ordered consumers cannot use a [`RetryPolicy`](crate::RetryPolicy), whose retries go to the tail
/// of the queue. For streams, see
/// [`StreamConsumerBuilder::on_failure`](crate::streams::StreamConsumerBuilder::on_failure). For a queue
/// with a dead-letter exchange of its own, see
/// [`reject_failures`](crate::ConsumerBuilder::reject_failures).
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
pub struct OnFailure(Policy);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Policy {
    Limited {
        attempts: u32,
        delay: Duration,
        then: AfterFailure,
    },
    Forever {
        max_delay: Duration,
    },
    /// The consumer fails to start with this reason.
    Invalid(&'static str),
}

/// What follows a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterFailure {
    /// Retry after this delay, keeping the concurrency slot.
    Retry(Duration),
    /// Halt the key for this long, so that other keys can use the slot.
    Backoff(Duration),
    Skip,
    Stop,
}

impl OnFailure {
    /// Halts the key or partition after one failed attempt, until it is resumed.
    pub const fn stop() -> Self {
        Self::retry_in_place(1, Duration::ZERO)
    }

    /// Dead-letters the message after one failed attempt and continues with the next.
    pub const fn skip() -> Self {
        Self::stop().then_skip()
    }

    /// Makes up to `attempts` attempts in total, `delay` apart, then halts. Meanwhile the message
    /// blocks its key and occupies one concurrency slot.
    pub const fn retry_in_place(attempts: u32, delay: Duration) -> Self {
        Self(match attempts {
            0 => Policy::Invalid("`retry_in_place` allows no attempt; it needs at least 1 attempt"),
            _ => Policy::Limited { attempts, delay, then: AfterFailure::Stop },
        })
    }

    /// Retries the message until it succeeds, while later messages with its key wait. The delay
    /// doubles from 100 ms up to `max_delay`, and jitter shortens it by up to half. A handler's
    /// [`retry_after`](crate::retry_after) can extend it.
    ///
    /// Meanwhile health is degraded and [`Consumer::halted`](crate::Consumer::halted) lists the key.
    /// Other keys continue until the waiting messages fill the prefetch. The delay occupies no
    /// concurrency slot, and a pause or shutdown does not wait for it.
    ///
    /// To dead-letter a message that will never succeed, restart the service with the environment
    /// variable `ACEMQ_SKIP_MESSAGES` set to `{queue}/{message id}`, `{queue}/key={key}` or
    /// `{queue}/type={message type}`.
    ///
    /// The consumer fails to start if `max_delay` is zero, with [`then_skip`](Self::then_skip), or
    /// on a stream.
    pub const fn retry_forever(max_delay: Duration) -> Self {
        Self(match max_delay.is_zero() {
            true => {
                Policy::Invalid("the maximum delay of `retry_forever` must be greater than zero")
            }
            false => Policy::Forever { max_delay },
        })
    }

    /// Skips the message after the last attempt, instead of stopping.
    pub const fn then_skip(self) -> Self {
        Self(match self.0 {
            Policy::Limited { attempts, delay, .. } => {
                Policy::Limited { attempts, delay, then: AfterFailure::Skip }
            }
            Policy::Forever { .. } => Policy::Invalid(
                "`retry_forever` has no last attempt for `then_skip` to follow; use \
                 `retry_in_place` instead",
            ),
            invalid @ Policy::Invalid(_) => invalid,
        })
    }

    /// Decides what follows the failure of attempt number `attempt`. `requested` is the handler's
    /// [`retry_after`](crate::retry_after).
    pub(crate) fn after(self, attempt: u32, requested: Option<Duration>) -> AfterFailure {
        match self.0 {
            Policy::Limited { attempts, delay, .. } if attempt < attempts => {
                AfterFailure::Retry(requested.unwrap_or(delay))
            }
            Policy::Limited { then, .. } => then,
            Policy::Forever { max_delay } => {
                let factor = 2_u32.saturating_pow(attempt.saturating_sub(1));
                let delay = FIRST_DELAY.saturating_mul(factor).min(max_delay);
                let delay = delay.mul_f64(0.5 + fastrand::f64() / 2.0);
                AfterFailure::Backoff(delay.max(requested.unwrap_or_default()))
            }
            Policy::Invalid(_) => AfterFailure::Stop,
        }
    }

    /// Whether the last attempt is followed by a skip.
    pub(crate) const fn skips(self) -> bool {
        matches!(self.0, Policy::Limited { then: AfterFailure::Skip, .. })
    }

    /// Whether the last attempt is followed by a halt.
    pub(crate) const fn stops(self) -> bool {
        matches!(self.0, Policy::Limited { then: AfterFailure::Stop, .. })
    }

    pub(crate) const fn is_forever(self) -> bool {
        matches!(self.0, Policy::Forever { .. })
    }

    /// Why no consumer can start with this policy.
    pub(crate) const fn fault(self) -> Option<&'static str> {
        if let Policy::Invalid(why) = self.0 { Some(why) } else { None }
    }
}

impl Default for OnFailure {
    /// [`OnFailure::stop`].
    fn default() -> Self {
        Self::stop()
    }
}
