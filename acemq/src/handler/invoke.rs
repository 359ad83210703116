//! Running user code with panics caught and its time bounded.
//!
//! The futures are passed as trait objects, so that this is not compiled again for each handler.

use std::{
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::Arc,
};

use futures_util::{FutureExt as _, TryFutureExt as _, future::Either};
use tokio_util::task::TaskTracker;

use super::{job::Job, message::Received, middleware, verdict::Verdict, watchdog};
use crate::{
    error::{HandlerError, panic_text},
    runtime::{GRACE, key_wait, track_blocking},
};

type Pinned<'a, T> = Pin<&'a mut (dyn Future<Output = T> + Send + 'a)>;

/// Runs a handler inside the consumer's middleware. Returns a verdict instead of its result if it
/// panics, times out, is aborted or is skipped. Unless aborted, it waits for the handler's blocking
/// work.
pub(crate) async fn invoke<T: Send + 'static>(
    job: &Job<'_>,
    received: &Arc<Received>,
    handler: impl Future<Output = Result<T, HandlerError>> + Send + 'static,
) -> Result<Result<T, HandlerError>, Verdict> {
    // The handler is dropped at the end of this block, before the wait for its blocking work.
    let (result, blocking) = {
        let handler = pin!(match &*job.cx.handling.middleware {
            [] => Either::Left(handler.map_ok(Some)),
            layers => Either::Right(middleware::wrap(layers, received, Box::pin(handler))),
        });
        watch(job, received, handler).await
    };
    let Some(blocking) = blocking else { return result };
    // Boxed, because few handlers get here.
    Box::pin(watchdog::outlast(job.cx, received, blocking)).await.and(result)
}

/// `handler` returns `None` if a layer has skipped it. Also returns its unfinished blocking work.
async fn watch<T>(
    job: &Job<'_>,
    received: &Received,
    handler: Pinned<'_, Result<Option<T>, HandlerError>>,
) -> (Result<Result<T, HandlerError>, Verdict>, Option<TaskTracker>) {
    let run = pin!(async {
        tokio::select! {
            biased;
            finished = AssertUnwindSafe(handler).catch_unwind() => match finished {
                Ok(result) => result.transpose().ok_or(Verdict::Accepted),
                Err(panic) => {
                    Err(Verdict::failed(format!("the handler panicked: {}", panic_text(&*panic))))
                }
            },
            () = job.cx.lifecycle.abort.cancelled() => Err(Verdict::Interrupted),
            verdict = watchdog::watch(job, received) => Err(verdict),
        }
    });
    track_blocking(pin!(key_wait::measure(run))).await
}

/// Runs the stages before settlement, in which a custom codec or store may panic or hang. After an
/// abort they get a grace period to release their claim.
pub(crate) async fn guard(job: &Job<'_>, stages: Pinned<'_, Result<Verdict, Verdict>>) -> Verdict {
    let expired = async {
        job.cx.lifecycle.abort.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        finished = AssertUnwindSafe(stages).catch_unwind() => match finished {
            Ok(Ok(verdict) | Err(verdict)) => verdict,
            Err(panic) => {
                Verdict::failed(format!("the codec or store panicked: {}", panic_text(&*panic)))
            }
        },
        () = expired => Verdict::Interrupted,
    }
}
