//! Handler results.

use std::{fmt, time::Duration};

use crate::{error::BoxError, publish::Prepared};

/// How to settle a message after its handler returns.
///
/// Returning `Ok(())` accepts the message.
#[derive(Debug)]
pub struct Ack(pub(super) AckKind);

#[derive(Debug)]
pub(super) enum AckKind {
    Accept,
    Forward(Box<Forward>),
    Retry(BoxError),
    Reject(BoxError),
    Park(BoxError),
}

/// A handler's output. Its input is acknowledged once the broker has confirmed this message.
pub(super) struct Forward {
    pub(super) message: Prepared,
    /// The destination, as logs and reasons name it.
    pub(super) target: String,
}

impl fmt::Debug for Forward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Forward").field("target", &self.target).finish_non_exhaustive()
    }
}

impl Ack {
    /// Acknowledges the message.
    #[must_use]
    pub fn accept() -> Self {
        Self(AckKind::Accept)
    }

    /// Fails this attempt. The retry policy decides whether and when to retry.
    pub fn retry(reason: impl Into<BoxError>) -> Self {
        Self(AckKind::Retry(reason.into()))
    }

    /// Dead-letters the message without retrying.
    pub fn reject(reason: impl Into<BoxError>) -> Self {
        Self(AckKind::Reject(reason.into()))
    }

    /// Parks the message without retrying.
    pub fn park(reason: impl Into<BoxError>) -> Self {
        Self(AckKind::Park(reason.into()))
    }

    /// Acknowledges the message once `message` has reached `target`.
    pub(crate) fn after(message: Prepared, target: String) -> Self {
        Self(AckKind::Forward(Box::new(Forward { message, target })))
    }
}

/// A handler's result. Naming it as a whole spares `R: Into<Ack>` a `'static` bound.
pub(crate) trait IntoAck {
    fn into_ack(self) -> Result<Ack, HandlerError>;
}

impl<R: Into<Ack>> IntoAck for Result<R, HandlerError> {
    fn into_ack(self) -> Result<Ack, HandlerError> {
        self.map(Into::into)
    }
}

impl From<()> for Ack {
    fn from((): ()) -> Self {
        Self::accept()
    }
}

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
    pub(super) retry_after: Option<Duration>,
    cause: BoxError,
}

impl HandlerError {
    /// Creates an error to which the retry policy applies.
    pub fn transient(cause: impl Into<BoxError>) -> Self {
        Self { fatal: false, retry_after: None, cause: cause.into() }
    }

    /// Creates an error that dead-letters the message without retrying.
    pub fn fatal(cause: impl Into<BoxError>) -> Self {
        Self { fatal: true, retry_after: None, cause: cause.into() }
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
            .field("cause", &self.cause)
            .finish()
    }
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&chain(&*self.cause))
    }
}

/// An error with its causes, on one line.
pub(crate) fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        // Some errors repeat their cause in their own text.
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    if text.is_empty() { "no reason given".to_owned() } else { text }
}

pub(crate) fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no reason given")
}
