//! Running user code with panics caught and its time bounded.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt as _;

use super::{ack::panic_text, job::Job, verdict::Verdict};
use crate::lifecycle::GRACE;

/// Runs a handler. Returns a verdict instead of its output if it panics, times out or is aborted.
pub(crate) async fn invoke<T>(
    job: &Job<'_>,
    handler: impl Future<Output = T>,
) -> Result<T, Verdict> {
    let timeout = async {
        let Some(limit) = job.cx.handler_timeout else { return std::future::pending().await };
        tokio::time::sleep(limit).await;
        Verdict::Failed(format!("the handler ran longer than {limit:?} and was stopped"))
    };
    tokio::select! {
        biased;
        finished = AssertUnwindSafe(handler).catch_unwind() => finished.map_err(|panic| {
            Verdict::Failed(format!("the handler panicked: {}", panic_text(&*panic)))
        }),
        () = job.cx.lifecycle.abort.cancelled() => Err(Verdict::Returned),
        verdict = timeout => Err(verdict),
    }
}

/// Runs the stages before settlement, in which a custom codec or store may panic or hang. After an
/// abort they get a grace period to release their claim.
///
/// Pass `stages` pinned: an async function would otherwise reserve room for it twice.
pub(crate) async fn guard(
    job: &Job<'_>,
    stages: impl Future<Output = Result<Verdict, Verdict>> + Unpin,
) -> Verdict {
    let expired = async {
        job.cx.lifecycle.abort.cancelled().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        finished = AssertUnwindSafe(stages).catch_unwind() => match finished {
            Ok(Ok(verdict) | Err(verdict)) => verdict,
            Err(panic) => {
                Verdict::Failed(format!("the codec or store panicked: {}", panic_text(&*panic)))
            }
        },
        () = expired => Verdict::Returned,
    }
}
