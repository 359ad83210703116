//! Pipelined publishing.

use std::pin::pin;

use futures_util::{StreamExt, stream::FuturesOrdered};

/// Awaits many confirms concurrently, while their messages are written one at a time and in order.
pub(crate) struct ConfirmQueue<F: Future> {
    pending: FuturesOrdered<F>,
    done: Vec<F::Output>,
}

impl<F: Future> ConfirmQueue<F> {
    pub(crate) fn new() -> Self {
        Self { pending: FuturesOrdered::new(), done: Vec::new() }
    }

    /// Awaits `next`, and polls the pending confirms during that time.
    pub(crate) async fn poll_during<T>(&mut self, next: impl Future<Output = T>) -> T {
        let mut next = pin!(next);
        loop {
            tokio::select! {
                biased;
                output = &mut next => return output,
                Some(done) = self.pending.next(), if !self.pending.is_empty() => {
                    self.done.push(done);
                }
            }
        }
    }

    pub(crate) fn push(&mut self, finish: F) {
        self.pending.push_back(finish);
    }

    /// Waits for all confirms, and returns the results in the order of [`push`](Self::push).
    pub(crate) async fn finish(mut self) -> Vec<F::Output> {
        while let Some(done) = self.pending.next().await {
            self.done.push(done);
        }
        self.done
    }
}
