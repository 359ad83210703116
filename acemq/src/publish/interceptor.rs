//! Running the publish interceptors.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use crate::{
    envelope::Envelope,
    error::{Error, ErrorKind, Result},
    interceptor::{PublishContext, PublishInterceptor, Receipt},
    util::SmallString,
};

/// A [`PublishContext`] without allocations, since most clients have no interceptor.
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

/// Runs the interceptors in order. If one rejects the message, the earlier ones get `on_error`.
pub(super) fn before_publish(
    interceptors: &[Arc<dyn PublishInterceptor>],
    message: &mut PublishContext,
) -> Result<()> {
    for (index, interceptor) in interceptors.iter().enumerate() {
        let refused = match catch_unwind(AssertUnwindSafe(|| interceptor.before_publish(message))) {
            Ok(Ok(())) => continue,
            Ok(Err(cause)) => cause,
            Err(_) => "it panicked".into(),
        };
        let error = Error::new(
            ErrorKind::Interceptor,
            format!(
                "cannot publish message {}: an interceptor refused it: {refused}; it was not published",
                message.envelope.id()
            ),
        )
        .with_message_id(message.envelope.id())
        .with_exchange(&*message.exchange)
        .with_routing_key(&*message.routing_key)
        .with_quoted_source(refused);
        on_error(&interceptors[..index], message, &error);
        return Err(error);
    }
    Ok(())
}

pub(super) fn after_confirm(
    interceptors: &[Arc<dyn PublishInterceptor>],
    message: &PublishContext,
    receipt: &Receipt,
) {
    in_reverse(interceptors, |interceptor| interceptor.after_confirm(message, receipt));
}

pub(super) fn on_error(
    interceptors: &[Arc<dyn PublishInterceptor>],
    message: &PublishContext,
    error: &Error,
) {
    in_reverse(interceptors, |interceptor| interceptor.on_error(message, error));
}

/// A panic is only logged, because the outcome is already decided.
fn in_reverse(
    interceptors: &[Arc<dyn PublishInterceptor>],
    call: impl Fn(&dyn PublishInterceptor),
) {
    for interceptor in interceptors.iter().rev() {
        if catch_unwind(AssertUnwindSafe(|| call(&**interceptor))).is_err() {
            tracing::error!("a publish interceptor panicked after the message was sent");
        }
    }
}
