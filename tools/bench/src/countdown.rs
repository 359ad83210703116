//! Waiting for the last message.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use tokio::sync::Notify;

/// The number of messages that handlers have yet to see.
pub(crate) struct Countdown {
    left: AtomicUsize,
    ended: Notify,
}

impl Countdown {
    pub(crate) fn new(messages: usize) -> Arc<Self> {
        Arc::new(Self { left: AtomicUsize::new(messages), ended: Notify::new() })
    }

    pub(crate) fn count(&self) {
        if self.left.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.ended.notify_one();
        }
    }

    pub(crate) async fn ended(&self) {
        self.ended.notified().await;
    }
}
