//! A future that can move to a task of its own when its caller drops it.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use tokio::runtime::Handle;

use crate::util::BoxFuture;

/// Runs in its caller's task. Its owner calls [`detach`](Self::detach) when it is dropped.
pub(super) struct Detachable<T: 'static> {
    /// `None` once it has finished or panicked.
    running: Option<BoxFuture<'static, T>>,
    /// `None` before the first poll.
    runtime: Option<Handle>,
}

impl<T> Detachable<T> {
    pub(super) fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self { running: Some(Box::pin(future)), runtime: None }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.runtime.is_some()
    }

    /// The rest of the work and its runtime, if it has begun and not ended.
    pub(super) fn detach(&mut self) -> Option<(BoxFuture<'static, T>, Handle)> {
        self.running.take().zip(self.runtime.take())
    }
}

impl<T> Future for Detachable<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        // Taken out while it is polled, so that a future that panicked is not resumed.
        let Some(mut running) = self.running.take() else { return Poll::Pending };
        if self.runtime.is_none() {
            self.runtime = Handle::try_current().ok();
        }
        let polled = running.as_mut().poll(cx);
        if polled.is_pending() {
            self.running = Some(running);
        }
        polled
    }
}
