//! Async middleware around one consumer's handler.

use std::{fmt, sync::Arc};

use super::message::{Message, Received};
use crate::{
    error::HandlerError,
    util::{BoxFuture, sync::Mutex},
};

type Call = BoxFuture<'static, Result<(), HandlerError>>;

pub(crate) type Middleware = Arc<dyn Fn(Message<()>, Next) -> Call + Send + Sync>;

/// The remaining middleware and the handler. See
/// [`ConsumerBuilder::layer`](crate::ConsumerBuilder::layer).
#[must_use = "the handler does not run until `run` is awaited"]
pub struct Next(Call);

impl Next {
    /// Runs the rest of the chain. A handler that returns an [`Ack`](crate::Ack) counts as `Ok`
    /// here, and its `Ack` still applies.
    ///
    /// # Errors
    /// The error of the handler or of an inner middleware.
    ///
    /// # Cancellation
    /// Dropping the future cancels the handler, and rolls back its transaction.
    pub async fn run(self) -> Result<(), HandlerError> {
        self.0.await
    }
}

impl fmt::Debug for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Next").finish_non_exhaustive()
    }
}

/// Runs `handler` inside the middleware. Returns `None` if they succeeded without its output.
pub(super) fn wrap<T: Send + 'static>(
    middleware: &[Middleware],
    received: &Arc<Received>,
    handler: BoxFuture<'static, Result<T, HandlerError>>,
) -> BoxFuture<'static, Result<Option<T>, HandlerError>> {
    let output = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&output);
    let mut call: Call =
        Box::pin(async move { handler.await.map(|value| *slot.lock() = Some(value)) });
    for layer in middleware.iter().rev().cloned() {
        let message = Message::new((), Arc::clone(received));
        call = Box::pin(async move { layer(message, Next(call)).await });
    }
    Box::pin(async move { call.await.map(|()| output.lock().take()) })
}
