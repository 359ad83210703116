//! Type-independent step options.

use std::{fmt, time::Duration};

use crate::{
    connection::Client,
    consume::{ConsumerBuilder, Presets},
    idempotency::SharedIdempotencyStore,
    retry::RetryPolicy,
    topology::Queue,
};

/// The minimum default prefetch. It lets several forwarded messages await their confirms at once.
const MIN_PREFETCH: usize = 20;

/// A step's name and settings.
pub struct StepOptions {
    pub(super) name: String,
    pub(super) description: Option<String>,
    /// Replaces the settings below, which are those of the builder without presets.
    pub(super) presets: Option<Presets>,
    pub(super) retry: RetryPolicy,
    pub(super) consumers: usize,
    pub(super) concurrency: usize,
    pub(super) prefetch: Option<u16>,
    pub(super) store: Option<SharedIdempotencyStore>,
    pub(super) key_shared_with_family: bool,
    pub(super) in_progress_wait: Option<Duration>,
    pub(super) handler_timeout: Option<Duration>,
}

impl StepOptions {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            description: None,
            presets: None,
            retry: RetryPolicy::none(),
            consumers: 1,
            concurrency: 1,
            prefetch: None,
            store: None,
            key_shared_with_family: false,
            in_progress_wait: None,
            handler_timeout: None,
        }
    }

    pub(super) fn label(&self) -> String {
        label(&self.name, self.description.as_deref())
    }

    /// Returns the declaration of the step's queue, and the settings of its consumer.
    pub(super) fn build(
        self,
        client: &Client,
        queue: &str,
        declares: bool,
    ) -> (Queue, ConsumerBuilder<()>) {
        match self.presets {
            Some(presets) => presets.build(client, queue),
            None => (
                Queue::new(queue).dead_letters(),
                self.apply(client.consumer(queue).declare(declares)),
            ),
        }
    }

    fn apply(&self, consumer: ConsumerBuilder<()>) -> ConsumerBuilder<()> {
        let prefetch = self.prefetch.unwrap_or_else(|| {
            let wanted = self.concurrency.saturating_mul(2).max(MIN_PREFETCH);
            wanted.try_into().unwrap_or(u16::MAX)
        });
        let mut consumer =
            consumer.retry(self.retry.clone()).concurrency(self.concurrency).prefetch(prefetch);
        if let Some(store) = &self.store {
            consumer = consumer.idempotent(store.clone());
        }
        if self.key_shared_with_family {
            consumer = consumer.key_shared_with_family();
        }
        if let Some(wait) = self.in_progress_wait {
            consumer = consumer.in_progress_wait(wait);
        }
        if let Some(limit) = self.handler_timeout {
            consumer = consumer.handler_timeout(limit);
        }
        consumer
    }
}

/// Returns a step's name for logs, with the description if there is one.
pub(super) fn label(name: &str, description: Option<&str>) -> String {
    description.map_or_else(|| name.to_owned(), |description| format!("{name} ({description})"))
}

impl fmt::Debug for StepOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepOptions").field("step", &self.label()).finish_non_exhaustive()
    }
}
