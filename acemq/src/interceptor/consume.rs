//! The consume interceptor and its arguments.

use std::sync::Arc;

use crate::{envelope::Envelope, error::HandlerError};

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

/// How a message was settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Settlement {
    /// Acknowledged after handling, or as a duplicate.
    Acknowledged,
    /// Scheduled for a retry, possibly in place.
    Retried,
    /// Scheduled to run again by [`snooze`](crate::snooze), possibly in place.
    Snoozed,
    /// Dead-lettered at the handler's request.
    Rejected,
    /// Dead-lettered after reaching the attempt or age limit.
    DeadLettered,
    /// Moved to the parking queue.
    Parked,
    /// In progress elsewhere or in contention with other transactions, so requeued or held in
    /// place.
    InProgress,
    /// Requeued or lost with its channel, and will be redelivered. An ordered consumer may instead
    /// hold it, if publishing its result failed.
    Returned,
    /// Failed and halted its key or partition. It is retried on resume.
    Halted,
}
