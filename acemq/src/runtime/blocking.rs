//! Blocking work that a timeout cannot cancel, and that its caller therefore waits for.

use std::{panic::resume_unwind, sync::OnceLock};

use tokio_util::task::TaskTracker;
use tracing::Span;

use crate::error::{Error, ErrorKind, Result};

tokio::task_local! {
    /// Created on first use, so that other handlers do not allocate.
    static WORK: OnceLock<TaskTracker>;
}

/// Runs blocking or CPU-heavy work of a handler on tokio's blocking threads.
///
/// A thread cannot be cancelled. If the handler times out first, its message keeps its concurrency
/// slot, ordering key and idempotency claim until the work ends, and health is degraded. The attempt
/// then fails. With `tokio::task::spawn_blocking`, the retry would run beside the first attempt.
///
/// ```
/// use acemq::Message;
///
/// async fn archive(report: Message<String>) -> anyhow::Result<()> {
///     let path = format!("/var/reports/{}", report.id());
///     acemq::spawn_blocking(move || std::fs::write(path, report.into_payload())).await??;
///     Ok(())
/// }
/// ```
///
/// Await it in the handler, pipeline step or layer itself. Anywhere else, such as in a saga step or
/// a task that the handler has spawned, nothing waits for the work.
///
/// # Errors
/// [`ErrorKind::Closed`] if the runtime shuts down before the work starts.
///
/// # Panics
/// If `work` panics, which fails the attempt like any panic of the handler.
///
/// # Cancellation
/// The work continues if the future is dropped. A shutdown waits for it up to the drain timeout.
pub async fn spawn_blocking<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R> {
    let token = WORK.try_with(|work| work.get_or_init(TaskTracker::new).token());
    let span = Span::current();
    let task = tokio::task::spawn_blocking(move || {
        let _token = token;
        span.in_scope(work)
    });
    task.await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_) => {
            Error::new(ErrorKind::Closed, "cannot run blocking work: the runtime is shutting down")
        }
    })
}

/// Runs `future`. Also returns the [blocking work](spawn_blocking) that it has left running.
///
/// Pass `future` pinned: an async function would otherwise reserve room for it twice.
pub(crate) async fn track_blocking<F: Future + Unpin>(
    future: F,
) -> (F::Output, Option<TaskTracker>) {
    let tracked = async {
        let output = future.await;
        let work = WORK.with(|work| work.get().cloned());
        (output, work.filter(|work| work.close() && !work.is_empty()))
    };
    WORK.scope(OnceLock::new(), tracked).await
}
