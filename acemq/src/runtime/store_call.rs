//! Timeouts and retries for calls to a store.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures_util::FutureExt as _;

use crate::{
    error::{Error, ErrorKind, Result},
    runtime::{Backoff, store_time::MeasuredCall},
};

/// Bounds a call, because a silent database connection would otherwise hold a message forever.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

const ATTEMPTS: u32 = 3;
const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_millis(400);

/// Calls a store up to three times, for as long as its errors are transient.
pub(crate) async fn with_retries<T, F: Future<Output = Result<T>>>(
    action: &str,
    timeout: Duration,
    call: impl Fn() -> F,
) -> Result<T> {
    let _measured = MeasuredCall::begin();
    let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
    let mut attempt = 1;
    loop {
        let error = match tokio::time::timeout(timeout, call()).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) => error,
            Err(_elapsed) => Error::new(
                ErrorKind::Timeout,
                format!("cannot {action}: timed out after {timeout:?}"),
            ),
        };
        if attempt == ATTEMPTS || !error.is_transient() {
            return Err(error);
        }
        tracing::debug!(%error, attempt, "{action} failed; retrying");
        backoff.pause().await;
        attempt += 1;
    }
}

/// Calls a store once. A timeout or a panic in a custom store becomes a store error.
pub(crate) fn bounded<T, F: Future<Output = Result<T>>>(
    call: impl FnOnce() -> F,
) -> impl Future<Output = Result<T>> {
    bounded_as("call the store", call)
}

/// Like [`bounded`], with the `action` that its errors name.
pub(crate) fn bounded_as<T, F: Future<Output = Result<T>>>(
    action: &str,
    call: impl FnOnce() -> F,
) -> impl Future<Output = Result<T>> {
    bounded_by(TIMEOUT, action, call)
}

/// Like [`bounded_as`], with another `timeout`.
pub(crate) async fn bounded_by<T, F: Future<Output = Result<T>>>(
    timeout: Duration,
    action: &str,
    call: impl FnOnce() -> F,
) -> Result<T> {
    let call = AssertUnwindSafe(async { call().await }).catch_unwind();
    match tokio::time::timeout(timeout, call).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(panicked(action)),
        Err(_) => Err(unanswered(action, timeout)),
    }
}

// These are not closures of `bounded_by`, which is compiled again for every call of a store.
fn panicked(action: &str) -> Error {
    Error::new(ErrorKind::Store, format!("cannot {action}: the store panicked"))
}

fn unanswered(action: &str, timeout: Duration) -> Error {
    Error::new(ErrorKind::Store, format!("cannot {action}: no response within {timeout:?}"))
}
