//! Handler results.

use std::fmt;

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

impl From<()> for Ack {
    fn from((): ()) -> Self {
        Self::accept()
    }
}

/// The error that a handler returns.
///
/// `?` converts a `std::error::Error + Send + Sync + 'static` into a transient error, to which the
/// retry policy applies. Strings, `Box<dyn Error + Send + Sync>` and `anyhow::Error` need
/// `.map_err(HandlerError::transient)`. [`HandlerError::fatal`] dead-letters without retrying.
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
    cause: BoxError,
}

impl HandlerError {
    /// Creates an error to which the retry policy applies.
    pub fn transient(cause: impl Into<BoxError>) -> Self {
        Self { fatal: false, cause: cause.into() }
    }

    /// Creates an error that dead-letters the message without retrying.
    pub fn fatal(cause: impl Into<BoxError>) -> Self {
        Self { fatal: true, cause: cause.into() }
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

impl<E: std::error::Error + Send + Sync + 'static> From<E> for HandlerError {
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
