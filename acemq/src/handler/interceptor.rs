//! Running the consume interceptors.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use crate::{
    error::HandlerError,
    interceptor::{ConsumeContext, ConsumeInterceptor, Settlement},
};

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
