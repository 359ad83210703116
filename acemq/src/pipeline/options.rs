//! Type-independent step options.

use std::fmt;

use crate::{
    connection::Client,
    consume::{ConsumerBuilder, Presets},
    topology::Queue,
};

/// Without presets, the default prefetch lets each handler work on one message while its previous
/// output awaits a confirm.
const PREFETCH_PER_HANDLER: u16 = 2;

/// A step's name and settings.
pub struct StepOptions {
    pub(super) name: String,
    pub(super) description: Option<String>,
    pub(super) consumers: usize,
    /// Whether `changes` apply to the presets of a subscription, or to a plain consumer's defaults.
    pub(super) has_presets: bool,
    pub(super) changes: Presets,
}

impl StepOptions {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            description: None,
            consumers: 1,
            has_presets: true,
            changes: Presets::default(),
        }
    }

    pub(super) fn label(&self) -> String {
        label(&self.name, self.description.as_deref())
    }

    /// Returns the declaration of the step's queue, and the settings of its consumer.
    pub(super) fn build(self, client: &Client, queue: &str) -> (Queue, ConsumerBuilder<()>) {
        if self.has_presets {
            return self.changes.build(client, queue);
        }
        let changes = self.changes.consumer.into_iter();
        let mut consumer =
            changes.fold(client.consumer(queue), |consumer, change| change(consumer));
        consumer.settings.prefetch_per_handler(PREFETCH_PER_HANDLER);
        (Queue::new(queue).dead_letters(), consumer)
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
