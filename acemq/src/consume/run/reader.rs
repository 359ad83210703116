//! What the run loop needs for a consumer whose deliveries are pulled.

use std::panic::AssertUnwindSafe;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::Instant,
};

use super::{dispatch::TIME_SLICE, token::AckToken};
use crate::{runtime::Condition, util::BoxFuture};

/// The messages that wait for the reader of `deliveries()`, without the payload's type.
pub(crate) trait ReaderBuffer: Send + Sync {
    /// Accepts messages, because the consumer is subscribed.
    fn open(&self);

    /// Notes a delivery that is about to be decoded, so that a withdrawal requeues it in its place.
    fn begin_decoding(&self, token: &AckToken<'_>);

    /// Requeues the unread and undecoded messages in order, and accepts none until it is opened
    /// again. Returns whether there were any.
    fn withdraw(&self) -> bool;

    /// Forgets a delivery. Returns `true` if it was withdrawn, so that it must not be settled again.
    fn take_withdrawn(&self, token: &AckToken<'_>) -> bool;

    /// Ends the stream. The unread messages are left to the closing channel.
    fn end(&self);

    /// Whether the reader has dropped its stream without a shutdown, as after an error.
    fn is_abandoned(&self) -> bool;

    /// Degraded if the reader has stalled. `prefetch` is the one in effect.
    fn condition(&self, prefetch: u16) -> Option<Condition>;
}

struct Worker(BoxFuture<'static, ()>);

/// The workers that have not started, and when the task last yielded.
type Backlog = (UnboundedReceiver<Worker>, Instant);

/// Runs all workers in one task. Such a consumer has a worker for each unsettled message, and a task for
/// each would wake other threads and the connection between the messages of a burst.
///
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
