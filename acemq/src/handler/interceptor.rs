//! Consume interceptors.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use super::{ack::HandlerError, verdict::Settlement};
use crate::envelope::Envelope;

/// The message passed to an interceptor, after decoding and claiming.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumeContext {
    /// The source queue.
    pub queue: Arc<str>,
    /// The envelope. Changes carry over to a dead letter.
    pub envelope: Envelope,
    /// Whether the broker has delivered it before.
    pub redelivered: bool,
    /// The content type set by the publisher.
    pub content_type: Option<String>,
    /// The raw body.
    pub body: bytes::Bytes,
}

/// Hooks that run around every handler attempt, including in-place retries. All do nothing by
/// default.
pub trait ConsumeInterceptor: Send + Sync + 'static {
    /// The position in the chain. Lower values run first before the handler and last after it. Ties
    /// run in registration order.
    fn order(&self) -> i32 {
        0
    }

    /// Runs before the handler and may change the envelope.
    ///
    /// # Errors
    /// An error is treated like a handler's: a transient one is retried, and a fatal one or a panic
    /// dead-letters the message.
    fn before_handle(&self, _message: &mut ConsumeContext) -> Result<(), HandlerError> {
        Ok(())
    }

    /// Runs after settlement, whatever the outcome.
    fn after_handle(&self, _message: &ConsumeContext, _settlement: Settlement) {}

    /// Runs after the handler fails, before settlement.
    fn on_error(&self, _message: &ConsumeContext, _error: &str) {}
}

pub(super) fn before_handle(
    interceptors: &[Arc<dyn ConsumeInterceptor>],
    message: &mut ConsumeContext,
) -> Result<(), HandlerError> {
    for interceptor in interceptors {
        match catch_unwind(AssertUnwindSafe(|| interceptor.before_handle(message))) {
            Ok(answer) => answer?,
            Err(_) => return Err(HandlerError::fatal("it panicked")),
        }
    }
    Ok(())
}

pub(super) fn on_error(
    interceptors: &[Arc<dyn ConsumeInterceptor>],
    message: &ConsumeContext,
    error: &str,
) {
    backwards(interceptors, |interceptor| interceptor.on_error(message, error));
}

pub(super) fn after_handle(
    interceptors: &[Arc<dyn ConsumeInterceptor>],
    message: &ConsumeContext,
    settlement: Settlement,
) {
    backwards(interceptors, |interceptor| interceptor.after_handle(message, settlement));
}

/// Calls the interceptors in reverse order. A panic here cannot change the verdict.
fn backwards(interceptors: &[Arc<dyn ConsumeInterceptor>], call: impl Fn(&dyn ConsumeInterceptor)) {
    for interceptor in interceptors.iter().rev() {
        if catch_unwind(AssertUnwindSafe(|| call(&**interceptor))).is_err() {
            tracing::error!("a consume interceptor panicked after the handler");
        }
    }
}
