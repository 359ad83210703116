//! The error type of handlers, consume interceptors and saga steps.

use std::{fmt, time::Duration};

use super::{BoxError, chain};

/// The error that a handler returns.
///
/// `?` converts a standard error, `anyhow::Error`, `Box<dyn Error + Send + Sync>` or a string into a
/// transient error, to which the retry policy applies. [`HandlerError::fatal`] dead-letters without
/// retrying.
///
/// ```
/// use acemq::HandlerError;
///
/// fn charge(cents: &str) -> Result<u64, HandlerError> {
///     let cents: u64 = cents.parse().map_err(HandlerError::fatal)?;
///     std::fs::metadata("/")?; // transient
///     Ok(cents)
/// }
/// # assert!(charge("12").is_ok());
/// ```
pub struct HandlerError {
    fatal: bool,
    pub(crate) in_doubt: bool,
    pub(crate) retry_after: Option<Duration>,
    cause: BoxError,
}

impl HandlerError {
    /// Creates an error to which the retry policy applies.
    pub fn transient(cause: impl Into<BoxError>) -> Self {
        Self { fatal: false, in_doubt: false, retry_after: None, cause: cause.into() }
    }

    /// Creates an error that dead-letters the message without retrying.
    pub fn fatal(cause: impl Into<BoxError>) -> Self {
        Self { fatal: true, ..Self::transient(cause) }
    }

    /// Creates a transient error for a call that may have taken effect, such as an HTTP request
    /// that timed out or got a 504.
    ///
    /// A saga step that returns it stays in doubt until an attempt succeeds. If none does, its
    /// [`when_in_doubt`](crate::SagaStepBuilder::when_in_doubt) function runs, or the saga needs
    /// attention. Consumers and compensations treat it like any transient error.
    pub fn in_doubt(cause: impl Into<BoxError>) -> Self {
        Self { in_doubt: true, ..Self::transient(cause) }
    }

    /// Replaces the delay before this message's next attempt, for example with an HTTP
    /// `Retry-After`. The consumer's retry policy or [`OnFailure`](crate::OnFailure) still limits
    /// the attempts, so without one the message is not retried. Sagas ignore the delay.
    ///
    /// A delay that [waits in the broker](crate::RetryPolicy::wait_in_broker_from) is rounded up, so
    /// that few delay queues are needed: to 1, 2, 5, 10, 15 or 30 seconds or minutes, or to 1, 2, 4,
    /// 8, 12 or 24 hours. The maximum is 24 hours. A consumer that may not declare uses its policy's
    /// next longer delay queue, or else waits up to 15 minutes in the consumer.
    #[must_use]
    pub fn retry_after(mut self, delay: Duration) -> Self {
        self.retry_after = Some(delay.min(Duration::from_secs(24 * 3_600)));
        self
    }

    /// Whether the error skips retries.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        self.fatal
    }

    /// Whether the failed call [may have taken effect](Self::in_doubt).
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.in_doubt
    }

    pub(crate) fn cause(&self) -> &(dyn std::error::Error + 'static) {
        &*self.cause
    }
}

impl<E: Into<BoxError>> From<E> for HandlerError {
    fn from(cause: E) -> Self {
        Self::transient(cause)
    }
}

impl fmt::Debug for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandlerError")
            .field("fatal", &self.fatal)
            .field("in_doubt", &self.in_doubt)
            .field("cause", &self.cause)
            .finish()
    }
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&chain(&*self.cause))
    }
}
