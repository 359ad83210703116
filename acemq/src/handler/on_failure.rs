//! The failure policy of ordered and stream consumers.

use std::time::Duration;

/// The failure policy of an ordered consumer: retry in place, skip or stop.
///
/// Ordered consumers cannot use a [`RetryPolicy`](crate::RetryPolicy), whose retries go to the tail
/// of the queue. For streams, see
/// [`StreamConsumerBuilder::on_failure`](crate::StreamConsumerBuilder::on_failure).
///
/// ```
/// use std::time::Duration;
/// use acemq::OnFailure;
///
/// let stops_at_once = OnFailure::stop(); // the default
/// let three_attempts = OnFailure::retry_in_place(3, Duration::from_secs(1)); // and then stops
/// let and_then_skips = OnFailure::retry_in_place(3, Duration::from_secs(1)).then_skip();
/// # let _ = (stops_at_once, three_attempts, and_then_skips);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "pass this to a consumer's `on_failure`"]
pub struct OnFailure {
    pub(crate) attempts: u32,
    pub(crate) delay: Duration,
    pub(crate) then: Then,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    Skip,
    Stop,
}

impl OnFailure {
    /// Halts the key or partition after one failed attempt, until it is resumed.
    pub const fn stop() -> Self {
        Self { attempts: 1, delay: Duration::ZERO, then: Then::Stop }
    }

    /// Dead-letters the message after one failed attempt and continues with the next.
    pub const fn skip() -> Self {
        Self { attempts: 1, delay: Duration::ZERO, then: Then::Skip }
    }

    /// Makes up to `attempts` attempts in total, `delay` apart, then halts. Meanwhile the message
    /// blocks its key and occupies one concurrency slot.
    pub const fn retry_in_place(attempts: u32, delay: Duration) -> Self {
        Self { attempts, delay, then: Then::Stop }
    }

    /// Skips the message after the last attempt, instead of stopping.
    pub const fn then_skip(mut self) -> Self {
        self.then = Then::Skip;
        self
    }
}

impl Default for OnFailure {
    /// [`OnFailure::stop`].
    fn default() -> Self {
        Self::stop()
    }
}
