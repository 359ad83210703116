//! What a message says about its identity, and warnings about publishers that leave it in doubt.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use super::message::Received;
use crate::{envelope::KnownHeader, telemetry::ConsumeMeter};

impl Received {
    /// The type, if the publisher has set a header or property for it.
    pub(super) fn stated_type(&self) -> Option<&str> {
        let is_stated = self.envelope.implied_types.is_some()
            || self.properties.headers.text(KnownHeader::Type).is_some();
        let [_, stated] = self.envelope.type_candidates();
        is_stated.then_some(stated)
    }

    /// The routing key, if it is one of a router's `events`.
    pub(super) fn routed_event(&self, events: &[String]) -> Option<&str> {
        // The default exchange routes by queue name, which may happen to be an event's too.
        let is_queue_name = self.exchange.is_empty() && self.stated_type().is_some();
        (!is_queue_name && names_event(events, &self.routing_key)).then_some(&*self.routing_key)
    }
}

fn names_event(events: &[String], name: &str) -> bool {
    events.iter().any(|event| event == name)
}

/// A consumer's expectations of its publishers. Clones warn once between them.
#[derive(Clone, Default)]
pub(crate) struct IdentityChecks {
    /// The types of the consumer's router.
    pub(crate) events: Arc<[String]>,
    /// Whether the consumer recognizes duplicates by their id.
    pub(crate) needs_ids: bool,
    warned: Arc<Warned>,
}

#[derive(Default)]
struct Warned {
    of_missing_id: AtomicBool,
    of_two_events: AtomicBool,
}

impl IdentityChecks {
    /// Call it once for each delivery.
    pub(super) fn observe(&self, received: &Received, meter: &ConsumeMeter) {
        let is_first = |warned: &AtomicBool| !warned.swap(true, Ordering::Relaxed);
        let Received { queue, exchange, routing_key, envelope, properties, .. } = received;
        if self.needs_ids && !properties.has_id() {
            meter.without_id();
            if is_first(&self.warned.of_missing_id) {
                tracing::warn!(
                    %queue, exchange = &**exchange, routing_key = &**routing_key,
                    "a message has no id, so the inbox cannot recognize its redelivery and it may \
                     take effect twice; have its publisher set `message-id`, or set an \
                     `idempotency_key`"
                );
            }
        }
        if self.names_two_events(received) && is_first(&self.warned.of_two_events) {
            tracing::warn!(
                %queue, routing_key = &**routing_key, message_type = received.stated_type(),
                message_id = envelope.id(),
                "a message's routing key and type name two different events; unless that is \
                 intended, its publisher has copied the type of the message that it answers, and \
                 must drop that message's id, type and `x-acemq-` headers"
            );
        }
    }

    pub(super) fn names_two_events(&self, received: &Received) -> bool {
        let [_, stated] = received.envelope.type_candidates();
        stated != &*received.routing_key
            && received.routed_event(&self.events).is_some()
            && names_event(&self.events, stated)
    }
}
