//! Routing a publish into queues.

use std::sync::Arc;

use super::{
    death,
    exchange::Routes,
    faults::Fault,
    message::MemoryMessage,
    state::{QueueName, State},
};
use crate::{
    envelope::{HeaderValue, Headers},
    error::ErrorKind,
    transport::{Outgoing, PublishFailure, limits},
};

/// The one user of a memory broker, for the `user-id` property.
pub(super) const USER: &str = "guest";

/// RabbitMQ's maximum TTL in milliseconds: ten years.
pub(super) const TTL_MAX: u64 = 10 * 365 * 86_400_000;

impl State {
    /// Publishes one message and returns the confirm that RabbitMQ would send.
    pub(super) fn publish(&mut self, message: &Arc<Outgoing>) -> Result<(), PublishFailure> {
        self.check(message)?;
        let queues = self.route(message, &["CC", "BCC"]);
        self.remember(MemoryMessage::published(message.clone(), !queues.is_empty()));
        if queues.is_empty() {
            return if message.mandatory {
                Err(PublishFailure::Unroutable { code: 312, reason: "NO_ROUTE".to_owned() })
            } else {
                Ok(())
            };
        }
        let message = without_blind_copies(message);
        let mut is_taken = true;
        for queue in &*queues {
            is_taken &= self.enqueue_with_faults(queue, &message);
        }
        if let Some(queue) = queues.iter().min()
            && self.faults.strikes(Fault::LostConfirm, queue, &message)
        {
            let reason = "the memory broker injected a lost confirm".to_owned();
            return Err(PublishFailure::Lost { written: true, reason });
        }
        if is_taken { Ok(()) } else { Err(PublishFailure::Rejected) }
    }

    fn check(&self, message: &Outgoing) -> Result<(), PublishFailure> {
        let refuse = |kind, why: &str| Err(refused(message, kind, why));
        if !message.exchange.is_empty() {
            match self.exchanges.get(&*message.exchange) {
                None => {
                    return refuse(ErrorKind::NotFound, "the exchange does not exist; declare it");
                }
                Some(exchange) if exchange.internal => {
                    return refuse(ErrorKind::Refused, "the exchange is internal");
                }
                Some(_) => {}
            }
        }
        let properties = &message.properties;
        if let Some(expiration) = &properties.expiration
            && !expiration.parse::<u64>().is_ok_and(|millis| millis <= TTL_MAX)
        {
            return refuse(
                ErrorKind::Config,
                &format!("the expiration {expiration:?} is not a number of milliseconds"),
            );
        }
        if properties.reply_to.as_deref() == Some("amq.rabbitmq.reply-to") {
            return refuse(
                ErrorKind::Unsupported,
                "the memory transport has no direct reply-to; reply to a queue",
            );
        }
        for name in ["CC", "BCC"] {
            let keys = match properties.headers.get(name) {
                None => continue,
                Some(HeaderValue::List(keys)) => keys,
                Some(_) => return refuse(ErrorKind::Config, &format!("{name} is not a list")),
            };
            if keys.iter().any(|key| key.as_str().is_none()) {
                return refuse(
                    ErrorKind::Config,
                    &format!("{name} contains a value that is not text"),
                );
            }
        }
        Ok(())
    }

    /// The queues that a message reaches through exchange bindings and alternate exchanges. Each
    /// exchange is visited once, so cycles end.
    pub(super) fn route(&mut self, message: &Outgoing, copies: &[&str]) -> Arc<[QueueName]> {
        let Routes { mut queues, exchanges: mut pending } =
            self.route_by(&message.exchange, message, copies);
        let mut visited = Vec::new();
        while let Some(exchange) = pending.pop() {
            if message.exchange != exchange && !visited.contains(&exchange) {
                let routes = self.route_by(&exchange, message, copies);
                queues = union(&queues, &routes.queues);
                pending.extend(routes.exchanges);
                visited.push(exchange);
            }
        }
        queues
    }

    /// One exchange's destinations for the routing key and the keys in the `copies` headers. The
    /// alternate exchange applies only if no binding matches, even one that leads to no queue.
    fn route_by(&mut self, exchange: &str, message: &Outgoing, copies: &[&str]) -> Routes {
        let headers = &message.properties.headers;
        let mut routes = self.route_key(exchange, &message.routing_key, headers);
        for key in copies.iter().flat_map(|name| death::copy_keys(headers, name)) {
            let more = self.route_key(exchange, key, headers);
            routes.queues = union(&routes.queues, &more.queues);
            routes.exchanges.extend(more.exchanges);
        }
        if routes.queues.is_empty() && routes.exchanges.is_empty() {
            let alternate =
                self.exchanges.get(exchange).and_then(|exchange| exchange.alternate.clone());
            // The default exchange cannot be an alternate.
            routes.exchanges.extend(alternate.filter(|name| !name.is_empty()));
        }
        routes
    }

    fn route_key(&mut self, exchange: &str, key: &str, headers: &Headers) -> Routes {
        if exchange.is_empty() {
            // The default exchange: every queue is bound to it by its name.
            let queue = self.queues.get_key_value(key).map(|(name, _)| name.clone());
            return Routes { queues: queue.into_iter().collect(), exchanges: Vec::new() };
        }
        let exchange = self.exchanges.get_mut(exchange);
        exchange.map(|exchange| exchange.route(key, headers)).unwrap_or_default()
    }
}

fn union(queues: &[QueueName], more: &[QueueName]) -> Arc<[QueueName]> {
    queues.iter().chain(more.iter().filter(|queue| !queues.contains(queue))).cloned().collect()
}

fn refused(message: &Outgoing, kind: ErrorKind, why: &str) -> PublishFailure {
    PublishFailure::Refused(limits::about(message, kind, why))
}

/// Consumers must not see the `BCC` header.
fn without_blind_copies(message: &Arc<Outgoing>) -> Arc<Outgoing> {
    if !message.properties.headers.others().contains_key("BCC") {
        return message.clone();
    }
    let mut message = Outgoing::clone(message);
    message.properties.headers.remove("BCC");
    Arc::new(message)
}
