//! Warns of two different routers on one queue, each of which gets only a part of its messages.

use std::sync::{Arc, Weak};

use super::shared::Shared;
use crate::util::sync::Mutex;

/// The consumers that have a router. It spans clients, because each module may connect by itself.
static ROUTED: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

/// Compares a consumer that has just started with the others in this process.
pub(super) fn register(consumer: &Arc<Shared>) {
    if consumer.settings.handlers.is_empty() {
        return;
    }
    let others: Vec<_> = {
        let mut routed = ROUTED.lock();
        routed.retain(|other| other.strong_count() > 0);
        let others = routed.iter().filter_map(Weak::upgrade).collect();
        routed.push(Arc::downgrade(consumer));
        others
    };
    if others.iter().any(|other| consumer.has_rival_in(other)) {
        tracing::warn!(
            queue = %consumer.cx.queue,
            "this process already consumes the queue with a different router, so each router gets \
             only a part of the events; give each its own queue, or put all handlers in one router"
        );
    }
}

impl Shared {
    fn has_rival_in(&self, other: &Self) -> bool {
        self.cx.queue == other.cx.queue
            && self.settings.handlers != other.settings.handlers
            && !other.cx.lifecycle.is_closing()
            && self.virtual_host().is_some_and(|own| Some(own) == other.virtual_host())
    }

    /// The broker's URL without its user.
    fn virtual_host(&self) -> Option<String> {
        let address = self.cx.client.consuming().address()?;
        Some(address.split_once('@').map_or(&*address, |(_, rest)| rest).to_owned())
    }
}
