//! Code of the application's that sees every message on its way out.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use super::Receipt;
use crate::{
    envelope::Envelope,
    error::{BoxError, Error, ErrorKind, Result},
    small_string::SmallString,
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

/// The same in a form that takes no allocation, since most clients have no interceptor.
#[derive(Clone)]
pub(super) struct Addressed {
    pub(super) exchange: SmallString,
    pub(super) routing_key: SmallString,
    pub(super) envelope: Envelope,
}

impl From<Addressed> for PublishContext {
    fn from(Addressed { exchange, routing_key, envelope }: Addressed) -> Self {
        Self { exchange: exchange.into(), routing_key: routing_key.into(), envelope }
    }
}

impl From<PublishContext> for Addressed {
    fn from(PublishContext { exchange, routing_key, envelope }: PublishContext) -> Self {
        Self { exchange: exchange.into(), routing_key: routing_key.into(), envelope }
    }
}

/// Hooks that run around every publish. Each hook does nothing by default.
///
/// Runs once per message, including in batches, before encoding. Outbox records are not
/// intercepted: their headers are fixed when the record is created.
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

/// Runs the interceptors in order until one refuses; those that had their turn before it hear of
/// that as of any other failure.
pub(crate) fn before_publish(
    interceptors: &[Arc<dyn PublishInterceptor>],
    message: &mut PublishContext,
) -> Result<()> {
    for (turn, interceptor) in interceptors.iter().enumerate() {
        let refused = match catch_unwind(AssertUnwindSafe(|| interceptor.before_publish(message))) {
            Ok(Ok(())) => continue,
            Ok(Err(cause)) => cause,
            Err(_) => "it panicked".into(),
        };
        let error = Error::new(
            ErrorKind::Interceptor,
            format!(
                "publish message {}: an interceptor refused it: {refused}; it was not published",
                message.envelope.id()
            ),
        )
        .with_message_id(message.envelope.id())
        .with_exchange(&*message.exchange)
        .with_routing_key(&*message.routing_key)
        .with_quoted_source(refused);
        on_error(&interceptors[..turn], message, &error);
        return Err(error);
    }
    Ok(())
}

pub(crate) fn after_confirm(
    interceptors: &[Arc<dyn PublishInterceptor>],
    message: &PublishContext,
    receipt: &Receipt,
) {
    backwards(interceptors, |interceptor| interceptor.after_confirm(message, receipt));
}

pub(crate) fn on_error(
    interceptors: &[Arc<dyn PublishInterceptor>],
    message: &PublishContext,
    error: &Error,
) {
    backwards(interceptors, |interceptor| interceptor.on_error(message, error));
}

/// A panic on the way back changes nothing about the message; it is reported.
fn backwards(interceptors: &[Arc<dyn PublishInterceptor>], call: impl Fn(&dyn PublishInterceptor)) {
    for interceptor in interceptors.iter().rev() {
        if catch_unwind(AssertUnwindSafe(|| call(&**interceptor))).is_err() {
            tracing::error!("a publish interceptor panicked after the message was sent");
        }
    }
}
