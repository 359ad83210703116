//! The publish interceptor and its arguments.

use crate::{
    envelope::Envelope,
    error::{BoxError, Error, Result},
    util::SmallString,
};

/// An outgoing message before encoding. Interceptors may modify every field.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PublishContext {
    /// The target exchange.
    pub exchange: String,
    /// The routing key.
    pub routing_key: String,
    /// The envelope. Use [`Envelope::with_header`] to add a header.
    pub envelope: Envelope,
}

/// Hooks that run around every publish. Each hook does nothing by default.
///
/// Runs once per message, including in batches, before encoding. Outbox records are not
/// intercepted, including the output of a pipeline step in a transaction. Nor are replies, which an
/// interceptor that checks or rewrites routing keys would break. For a header on every message, use
/// [`Connect::required_header`](crate::Connect::required_header).
///
/// A scheduled message is intercepted once, when it is scheduled, with its final destination.
pub trait PublishInterceptor: Send + Sync + 'static {
    /// The sort key. Lower values run first before a publish and last after it. Ties keep their
    /// registration order.
    fn order(&self) -> i32 {
        0
    }

    /// Inspects or modifies the message before it is published.
    ///
    /// # Errors
    /// Return an error to cancel the publish. A panic has the same effect.
    fn before_publish(&self, _message: &mut PublishContext) -> Result<(), BoxError> {
        Ok(())
    }

    /// Called after a successful publish.
    fn after_confirm(&self, _message: &PublishContext, _receipt: &Receipt) {}

    /// Called when the publish fails or a later interceptor rejects the message.
    fn on_error(&self, _message: &PublishContext, _error: &Error) {}
}

/// The result of a successful publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    message_id: SmallString,
    confirmed: bool,
}

impl Receipt {
    pub(crate) fn new(message_id: SmallString, confirmed: bool) -> Self {
        Self { message_id, confirmed }
    }

    /// The message id.
    #[must_use]
    pub fn message_id(&self) -> &str {
        &self.message_id
    }

    /// Whether the broker has confirmed the message; `false` only without confirms.
    #[must_use]
    pub fn confirmed(&self) -> bool {
        self.confirmed
    }
}
