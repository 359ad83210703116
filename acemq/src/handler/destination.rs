//! The exchange and routing key that a message was originally published with.
//!
//! Retries, dead letters and replays are routed by queue name, so they carry both in headers. So does
//! a message that queue federation has moved from another broker.

use crate::{
    envelope::{HeaderValue, Headers, ORIGINAL_EXCHANGE, ORIGINAL_ROUTING_KEY, deaths},
    topology::{DEAD_LETTER_EXCHANGE, RETRY_EXCHANGE, holds_failures},
    transport::{Delivery, Properties, properties_frame_len},
};

/// The headers with the exchange and the routing key.
const OURS: [&str; 2] = [ORIGINAL_EXCHANGE, ORIGINAL_ROUTING_KEY];
const FEDERATED: [&str; 2] = ["x-original-exchange", "x-original-routing-key"];
/// On a dead letter of Spring AMQP.
const SPRING: [&str; 2] = ["x-original-exchange", "x-original-routingKey"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Destination<'a> {
    pub(crate) exchange: &'a str,
    pub(crate) routing_key: &'a str,
}

impl<'a> Destination<'a> {
    /// The original destination, if the delivery is a retry, dead letter or replay. The headers are
    /// stale if another client has since republished the message to an exchange.
    pub(crate) fn of_copy(delivery: &'a Delivery) -> Option<Self> {
        if !is_routed_by_name(delivery) {
            return None;
        }
        let headers = delivery.properties.headers.others();
        // The broker's history names the queue that dead-lettered the message. If that went through another
        // exchange than acemq's, it may be a user's delay queue, whose routing says nothing about the event.
        let is_dead_letter = &*delivery.exchange == DEAD_LETTER_EXCHANGE;
        Self::recorded(headers).or_else(|| Self::before_death(delivery).filter(|_| is_dead_letter))
    }

    /// Like [`of_copy`](Self::of_copy), but also for a copy that was rejected, and that dead-letter
    /// exchanges have led back to `queue`. Its routing key is still the name of that queue.
    pub(crate) fn of_consumed(delivery: &'a Delivery, queue: &str) -> Option<Self> {
        let headers = delivery.properties.headers.others();
        if headers.is_empty() {
            return None;
        }
        Self::of_copy(delivery).or_else(|| {
            let has_returned = &*delivery.routing_key == queue && headers.contains_key("x-death");
            if has_returned { Self::read(headers, OURS) } else { None }
        })
    }

    /// The original destination of a message in `queue`, which the broker may have dead-lettered.
    /// `None` if nothing but the name of `queue` is known.
    pub(crate) fn of_queued(delivery: &'a Delivery, queue: &str) -> Option<Self> {
        let headers = delivery.properties.headers.others();
        let recorded = Self::recorded(headers).or_else(|| Self::read(headers, SPRING));
        recorded.or_else(|| Self::before_death(delivery)).or_else(|| {
            let last = Self { exchange: &delivery.exchange, routing_key: &delivery.routing_key };
            (last.routing_key != queue || !is_routed_by_name(delivery)).then_some(last)
        })
    }

    /// Writes the headers, unless they would make the message too large to publish.
    pub(crate) fn record(self, properties: &mut Properties, frame_max: Option<usize>) {
        let headers = properties.headers.others_mut();
        headers.insert(ORIGINAL_EXCHANGE.to_owned(), self.exchange.into());
        headers.insert(ORIGINAL_ROUTING_KEY.to_owned(), self.routing_key.into());
        if frame_max.is_some_and(|frame_max| properties_frame_len(properties) > frame_max) {
            properties.headers.remove(ORIGINAL_EXCHANGE);
            properties.headers.remove(ORIGINAL_ROUTING_KEY);
        }
    }

    fn recorded(headers: &'a Headers) -> Option<Self> {
        Self::read(headers, OURS).or_else(|| Self::read(headers, FEDERATED))
    }

    fn read(headers: &'a Headers, [exchange, routing_key]: [&str; 2]) -> Option<Self> {
        let text = |name| headers.get(name).and_then(HeaderValue::as_str);
        Some(Self { exchange: text(exchange)?, routing_key: text(routing_key)? })
    }

    /// How the message first reached the queue that dead-lettered it. Earlier queues were delays.
    fn before_death(delivery: &'a Delivery) -> Option<Self> {
        let text = |death: &'a Headers, name: &str| death.get(name).and_then(HeaderValue::as_str);
        let history = || {
            deaths(delivery.properties.headers.others())
                .filter(|death| !text(death, "queue").is_some_and(holds_failures))
        };
        // Other clients delay a retry by letting it expire in a queue. Such an expiry is not the failure, so the
        // queue that rejected the message is preferred.
        let is_final = |death: &&'a Headers| {
            &*delivery.exchange == DEAD_LETTER_EXCHANGE || text(death, "reason") != Some("expired")
        };
        let source = history().find(is_final).or_else(|| history().next())?;
        // `x-death` lists the oldest event last.
        let death = history().filter(|death| death.get("queue") == source.get("queue")).last()?;
        let HeaderValue::List(keys) = death.get("routing-keys")? else { return None };
        let exchange = text(death, "exchange").unwrap_or_default();
        Some(Self { exchange, routing_key: keys.first()?.as_str()? })
    }
}

fn is_routed_by_name(delivery: &Delivery) -> bool {
    matches!(&*delivery.exchange, "" | RETRY_EXCHANGE | DEAD_LETTER_EXCHANGE)
}
