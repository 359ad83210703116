//! Counts the handled messages.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use acemq::Consumer;
use anyhow::{Result, ensure};
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Progress {
    left: AtomicUsize,
    done: Notify,
}

impl Progress {
    pub(crate) fn of(messages: usize) -> Arc<Self> {
        Arc::new(Self { left: messages.into(), done: Notify::new() })
    }

    pub(crate) fn count(&self) {
        if self.left.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.done.notify_one();
        }
    }

    /// Closes the consumer after the last message, and checks that it acknowledged all.
    pub(crate) async fn finish(&self, consumer: &Consumer, messages: usize) -> Result<()> {
        self.done.notified().await;
        consumer.close().await?;
        let acknowledged = consumer.counters().acknowledged;
        ensure!(acknowledged == messages as u64, "{acknowledged} of {messages} were acknowledged");
        Ok(())
    }
}
