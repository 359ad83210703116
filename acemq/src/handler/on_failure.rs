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
pub struct OnFailure {
    retries: Retries,
    then_skip: bool,
    /// Zero means no limit.
    give_up_after: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retries {
    Limited { attempts: u32, delay: Duration },
    Forever { max_delay: Duration },
}

/// What follows a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterFailure {
    Retry(Duration),
    Skip,
    Stop,
}

impl OnFailure {
    const fn new(retries: Retries) -> Self {
        Self { retries, then_skip: false, give_up_after: Duration::ZERO }
    }

    /// Halts the key or partition after one failed attempt, until it is resumed.
    pub const fn stop() -> Self {
        Self::retry_in_place(1, Duration::ZERO)
    }

    /// Dead-letters the message after one failed attempt and continues with the next.
    pub const fn skip() -> Self {
        Self::stop().then_skip()
    }

    /// Makes up to `attempts` attempts in total, `delay` apart, then halts. On an ordered queue, the
    /// key waits as under [`retry_forever`](Self::retry_forever). Elsewhere the message occupies one
    /// concurrency slot.
    ///
    /// The count starts again after a restart or reconnect. For a limit that outlasts deploys, add
    /// [`give_up_after`](Self::give_up_after). The consumer fails to start if `attempts` is zero.
    pub const fn retry_in_place(attempts: u32, delay: Duration) -> Self {
        Self::new(Retries::Limited { attempts, delay })
    }

    /// Retries the message until it succeeds, while later messages with its key wait. The delay
    /// doubles from 100 ms up to `max_delay`, and jitter shortens it by up to half. A handler's
    /// [`retry_after`](crate::retry_after) replaces it, but is at least 100 ms.
    ///
    /// Meanwhile health is degraded and [`Consumer::halted`](crate::Consumer::halted) lists the key.
    /// Other keys continue until the waiting messages fill the prefetch. The delay occupies no
    /// concurrency slot, and a pause or shutdown does not wait for it.
    ///
    /// To dead-letter a message that will never succeed, restart the service with the environment
    /// variable `ACEMQ_SKIP_MESSAGES` set to `{queue}/{message id}`, `{queue}/key={key}` or
    /// `{queue}/type={message type}`.
    ///
    /// The consumer fails to start if `max_delay` is zero, on a stream, or with
    /// [`then_skip`](Self::then_skip) but no [`give_up_after`](Self::give_up_after).
    pub const fn retry_forever(max_delay: Duration) -> Self {
        Self::new(Retries::Forever { max_delay })
    }

    /// Skips the message after the last attempt, instead of stopping.
    pub const fn then_skip(self) -> Self {
        Self { then_skip: true, ..self }
    }

    /// Makes an attempt the last one if it fails or [snoozes](crate::snooze) this long after the message
    /// was first published. No deploy resets that age. Zero, the default, means no limit.
    ///
    /// [`retry_forever`](Self::retry_forever) then dead-letters the message, and its key continues.
    /// [`retry_in_place`](Self::retry_in_place) ends as after its last attempt. A message that is already
    /// that old gets one attempt. If its publisher has set no time, it ages from its delivery.
    ///
    /// ```
    /// use std::time::Duration;
    /// use acemq::consume::OnFailure;
    ///
    /// let for_a_day =
    ///     OnFailure::retry_forever(Duration::from_mins(5)).give_up_after(Duration::from_hours(24));
    /// # let _ = for_a_day;
    /// ```
    pub const fn give_up_after(self, age: Duration) -> Self {
        Self { give_up_after: age, ..self }
    }

    /// Decides what follows the failure of attempt number `attempt` of a message of this `age`.
    /// `requested` is the handler's [`retry_after`](crate::retry_after).
    pub(super) fn after(
        self,
        attempt: u32,
        age: Duration,
        requested: Option<Duration>,
    ) -> AfterFailure {
        let is_too_old = self.age_limit().is_some_and(|limit| age >= limit);
        match self.retries {
            Retries::Limited { attempts, delay } if attempt < attempts && !is_too_old => {
                AfterFailure::Retry(requested.unwrap_or(delay))
            }
            Retries::Forever { max_delay } if !is_too_old => AfterFailure::Retry(match requested {
                Some(delay) => delay.max(FIRST_DELAY),
                None => backoff(attempt, max_delay),
            }),
            _ if self.stops() => AfterFailure::Stop,
            _ => AfterFailure::Skip,
        }
    }

    pub(crate) fn age_limit(self) -> Option<Duration> {
        Some(self.give_up_after).filter(|limit| !limit.is_zero())
    }

    /// Whether the last attempt is followed by a halt.
    pub(crate) const fn stops(self) -> bool {
        !self.then_skip && !self.is_forever()
    }

    pub(crate) const fn is_forever(self) -> bool {
        matches!(self.retries, Retries::Forever { .. })
    }

    /// Why no consumer can start with this policy.
    pub(crate) const fn fault(self) -> Option<&'static str> {
        match self.retries {
            Retries::Limited { attempts: 0, .. } => {
                Some("`retry_in_place` allows no attempt; it needs at least 1 attempt")
            }
            Retries::Forever { max_delay } if max_delay.is_zero() => {
                Some("the maximum delay of `retry_forever` must be greater than zero")
            }
            Retries::Forever { .. } if self.then_skip && self.give_up_after.is_zero() => Some(
                "`retry_forever` has no last attempt for `then_skip` to follow; add `give_up_after`, \
                 or use `retry_in_place` instead",
            ),
            _ => None,
        }
    }
}

fn backoff(attempt: u32, max_delay: Duration) -> Duration {
    let factor = 2_u32.saturating_pow(attempt.saturating_sub(1));
    FIRST_DELAY.saturating_mul(factor).min(max_delay).mul_f64(0.5 + fastrand::f64() / 2.0)
}

impl Default for OnFailure {
    /// [`OnFailure::stop`].
    fn default() -> Self {
        Self::stop()
    }
}
