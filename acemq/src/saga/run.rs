//! The future of an in-process run, which compensates in the background if it is dropped.

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{Instrument as _, field::Empty};

use super::{
    detachable::Detachable,
    execution::{Chain, Execution},
    result::SagaResult,
};

/// The future returned by [`Saga::run`](super::Saga::run).
///
/// Must be awaited inside a tokio runtime.
///
/// # Cancellation
/// Dropping it after it has begun cancels the run: see [`Saga::run`](super::Saga::run).
#[must_use = "a saga runs by awaiting it"]
pub struct RunSaga<T: 'static> {
    saga: Arc<str>,
    running: Detachable<SagaResult<T>>,
    cancelled: CancellationToken,
    cancelled_runs: TaskTracker,
}

impl<T: 'static> RunSaga<T> {
    pub(super) fn new<In>(
        saga: Arc<str>,
        chain: Arc<dyn Chain<In, T>>,
        input: In,
        cancelled_runs: TaskTracker,
    ) -> Self
    where
        In: Send + 'static,
        T: Send,
    {
        let cancelled = CancellationToken::new();
        let name = Arc::clone(&saga);
        let stop = cancelled.clone();
        let running = async move {
            let span = tracing::info_span!("saga", saga = %name, outcome = Empty);
            let result =
                Execution::new(name, stop).run(&*chain, input).instrument(span.clone()).await;
            span.record("outcome", outcome(&result));
            result
        };
        Self { saga, running: Detachable::new(running), cancelled, cancelled_runs }
    }
}

fn outcome<T>(result: &SagaResult<T>) -> &'static str {
    if result.is_complete() {
        "completed"
    } else if !result.unresolved().is_empty() {
        "unresolved"
    } else {
        "compensated"
    }
}

impl<T: 'static> Future for RunSaga<T> {
    type Output = SagaResult<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<SagaResult<T>> {
        Pin::new(&mut self.running).poll(cx)
    }
}

/// Finishes the current step and compensates in a background task.
impl<T: 'static> Drop for RunSaga<T> {
    fn drop(&mut self) {
        let Some((running, runtime)) = self.running.detach() else { return };
        self.cancelled.cancel();
        tracing::info!(
            saga = %self.saga,
            "saga run cancelled; finishing the current step, then compensating"
        );
        self.cancelled_runs.spawn_on(async move { drop(running.await) }, &runtime);
    }
}

impl<T: 'static> fmt::Debug for RunSaga<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunSaga")
            .field("saga", &self.saga)
            .field("begun", &self.running.has_begun())
            .finish_non_exhaustive()
    }
}
