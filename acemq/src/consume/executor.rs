//! One task for all workers of a consumer whose deliveries are pulled.
//!
//! Such a consumer has a worker for each unsettled message. One task runs a burst of them together,
//! without waking other threads or the connection in between.

use std::panic::AssertUnwindSafe;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::Instant,
};

use super::dispatch::TIME_SLICE;
use crate::util::BoxFuture;

struct Worker(BoxFuture<'static, ()>);

/// The workers that have not started, and when the task last yielded.
type Backlog = (UnboundedReceiver<Worker>, Instant);

/// The task ends once this is dropped and its workers have ended. The prefetch bounds their number.
pub(super) struct SingleTaskExecutor(UnboundedSender<Worker>);

impl SingleTaskExecutor {
    pub(super) fn spawn() -> Self {
        let (sender, added) = unbounded_channel();
        let workers = stream::unfold((added, Instant::now()), next_worker);
        tokio::spawn(workers.for_each_concurrent(None, run));
        Self(sender)
    }

    pub(super) fn add(&self, worker: impl Future<Output = ()> + Send + 'static) {
        // It fails only while the runtime shuts down, which drops a spawned task too.
        let _ = self.0.send(Worker(Box::pin(worker)));
    }
}

async fn next_worker((mut added, mut slice): Backlog) -> Option<(Worker, Backlog)> {
    let worker = added.recv().await?;
    // Each worker adds the next, so slow decoding would otherwise hold up the reader.
    if slice.elapsed() >= TIME_SLICE {
        tokio::task::yield_now().await;
        slice = Instant::now();
    }
    Some((worker, (added, slice)))
}

/// As in a task of its own, a panic ends only this worker.
async fn run(worker: Worker) {
    let _ = AssertUnwindSafe(worker.0).catch_unwind().await;
}
