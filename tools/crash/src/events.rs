//! The event that every run publishes.

use acemq::Event;
use serde::{Deserialize, Serialize};

/// An event's exchange is a constant, but runs share a broker, and a chaos run has a proxy in front
/// of its subscribers. The relays therefore publish these events to the run's own exchange instead.
pub(crate) const INTERCEPTED: &str = "crash.orders";

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct OrderPlaced {
    pub(crate) order: String,
    /// Travels in the envelope only.
    #[serde(skip)]
    pub(crate) key: Option<String>,
}

impl Event for OrderPlaced {
    const EXCHANGE: &str = INTERCEPTED;
    const TYPE: &str = "order.placed";

    fn ordering_key(&self) -> Option<String> {
        self.key.clone()
    }
}
