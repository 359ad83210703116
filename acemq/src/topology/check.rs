//! Offline topology validation.

use std::collections::{HashMap, HashSet};

use super::{
    ALTERNATE, Exchange, Queue, Topology, headers,
    objects::{Objects, binding_key, duplicates},
};
use crate::{
    envelope::HeaderValue,
    error::{Error, ErrorKind, Result},
    transport::{BindTarget, BindingSpec, ExchangeType},
};

/// The queue arguments that the broker refuses as text.
const NUMBERS: [&str; 6] = [
    "x-delivery-limit",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-priority",
    "x-message-ttl",
];

impl Topology {
    /// Validates the topology without a broker. It rejects:
    ///
    /// * duplicate exchanges, queues or bindings;
    /// * empty names and names with control characters;
    /// * bindings of the default exchange or of an exchange to itself, and ineffective header matches;
    /// * exclusive, auto-delete or transient quorum queues;
    /// * a TTL or limit given as text;
    /// * conflicting dead-letter targets and unusable alternate exchanges;
    /// * limits, strategies or expiry that the queue type rejects or ignores.
    ///
    /// A [`lenient`](Self::lenient) topology may have ineffective bindings, alternate exchanges and
    /// queue arguments.
    ///
    /// [`Client::plan`](crate::Client::plan), `apply` and `validate` call this first.
    ///
    /// ```
    /// use acemq::{ErrorKind, Queue, Topology};
    ///
    /// let topology = Topology::new().queue(Queue::new("orders.new")).queue(Queue::new("orders.new"));
    /// assert_eq!(topology.check().unwrap_err().kind(), ErrorKind::Config);
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::Config`] for the first problem found. [`ErrorKind::TooLarge`] if a name,
    /// including a derived one, exceeds 255 bytes.
    pub fn check(&self) -> Result<()> {
        let mut exchanges = HashMap::new();
        for exchange in &self.exchanges {
            let name = &*exchange.0.name;
            if name.is_empty() {
                return refuse("an exchange has no name; the default exchange cannot be declared");
            }
            if exchanges.insert(name, exchange.0.kind).is_some() {
                return refuse(&format!("two exchanges are called \"{name}\""));
            }
            if !self.is_lenient {
                exchange.check_alternate()?;
            }
        }
        let mut queues = HashSet::new();
        for queue in &self.queues {
            queue.check(self.is_lenient)?;
            if !queues.insert(&*queue.spec.name) {
                return refuse(&format!("two queues are called \"{}\"", queue.spec.name));
            }
        }
        let duplicates = duplicates(&self.bindings, binding_key);
        for (binding, is_duplicate) in self.bindings.iter().zip(duplicates) {
            self.check_binding(binding, exchanges.get(&*binding.exchange).copied())?;
            if is_duplicate {
                let BindingSpec { target, exchange, routing_key: key, .. } = binding;
                return refuse(&format!(
                    "{target} is bound twice to exchange \"{exchange}\" with \"{key}\""
                ));
            }
        }
        let objects = Objects::of(self)?;
        objects.check()?;
        objects.check_lengths()
    }

    /// `kind` is that of the source exchange, if the topology lists it.
    fn check_binding(&self, binding: &BindingSpec, kind: Option<ExchangeType>) -> Result<()> {
        let BindingSpec { target, exchange, .. } = binding;
        if target.name().is_empty() {
            let kind = target.kind();
            return refuse(&format!("a binding to exchange \"{exchange}\" names no {kind}"));
        }
        if exchange.is_empty() {
            let why = match target {
                BindTarget::Queue(_) => "already routes to every queue by name",
                BindTarget::Exchange(_) => "cannot have bindings",
            };
            return refuse(&format!(
                "{target} is bound to the default exchange, which {why}; remove the binding"
            ));
        }
        if self.is_lenient {
            return Ok(());
        }
        if target.is_exchange(exchange) {
            return refuse(&format!("{target} is bound to itself; remove the binding"));
        }
        if let Some(fault) = headers::fault(binding) {
            return refuse(&format!("the binding of {target} to exchange \"{exchange}\" {fault}"));
        }
        if binding.arguments.contains_key("x-match")
            && kind.is_some_and(|kind| {
                !matches!(kind, ExchangeType::Headers | ExchangeType::Custom(_))
            })
        {
            return refuse(&format!(
                "{target} is bound by headers to exchange \"{exchange}\", which is not a headers \
                 exchange; use `Exchange::headers`"
            ));
        }
        Ok(())
    }
}

impl Objects {
    /// Checks names, which may also conflict between listed and auxiliary objects.
    fn check(&self) -> Result<()> {
        let exchanges: Vec<&str> = self.exchanges.iter().map(|exchange| &*exchange.name).collect();
        let queues: Vec<&str> = self.queues.iter().map(|queue| &*queue.name).collect();
        let ends = self
            .bindings
            .iter()
            .flat_map(|binding| [binding.target.name(), &binding.exchange, &binding.routing_key]);
        let mut names = exchanges.iter().chain(&queues).copied().chain(ends);
        if let Some(name) = names.find(|name| name.chars().any(char::is_control)) {
            return refuse(&format!("the name {name:?} has a control character in it"));
        }
        for (what, names) in [("exchange", exchanges), ("queue", queues)] {
            let mut seen = HashSet::new();
            if let Some(name) = names.into_iter().find(|name| !seen.insert(*name)) {
                return refuse(&format!(
                    "{what} \"{name}\" conflicts with the one that a queue's `dead_letters` or \
                     `retries` declares"
                ));
            }
        }
        Ok(())
    }
}

impl Exchange {
    fn check_alternate(&self) -> Result<()> {
        let name = &*self.0.name;
        match self.0.arguments.get(ALTERNATE).map(|alternate| alternate.as_str()) {
            Some(Some("")) => refuse(&format!(
                "the alternate exchange of \"{name}\" cannot be the default exchange; name \
                 another"
            )),
            Some(Some(alternate)) if alternate == name => {
                refuse(&format!("exchange \"{name}\" is its own alternate exchange"))
            }
            _ => Ok(()),
        }
    }
}

impl Queue {
    fn check(&self, is_lenient: bool) -> Result<()> {
        let spec = &self.spec;
        if spec.name.is_empty() {
            return refuse("a queue has no name; use `Client::declare_queue` for a generated name");
        }
        let is_text =
            |name: &&str| spec.arguments.get(*name).and_then(HeaderValue::as_str).is_some();
        if let Some(argument) = NUMBERS.into_iter().find(is_text) {
            return refuse(&format!(
                "queue \"{}\" has {argument} as text; use a number",
                spec.name
            ));
        }
        let kind = spec.arguments.get("x-queue-type").and_then(|kind| kind.as_str());
        let short_lived = spec.exclusive || spec.auto_delete || !spec.durable;
        match kind {
            Some(kind @ ("quorum" | "stream")) if short_lived => refuse(&format!(
                "queue \"{}\" is of type {kind}, which cannot be exclusive, auto-delete or \
                 transient; make it a classic queue",
                spec.name
            )),
            // An untyped queue may become either type, so only the broker can check it.
            None => Ok(()),
            _ if is_lenient => Ok(()),
            kind => self.check_limits(kind == Some("quorum")),
        }
    }

    /// Rejects arguments that the broker refuses, or accepts and ignores.
    fn check_limits(&self, is_quorum: bool) -> Result<()> {
        let argument = |name| self.spec.arguments.get(name);
        let text = |name| argument(name).and_then(HeaderValue::as_str);
        let dead_letters = self.dead_letters || argument("x-dead-letter-exchange").is_some();
        let overflow = text("x-overflow");
        let at_least_once = text("x-dead-letter-strategy") == Some("at-least-once");
        let has = |name| argument(name).is_some();
        let fault = if argument("x-expires").and_then(HeaderValue::as_i64) == Some(0) {
            "would expire immediately; use at least a millisecond"
        } else if has("x-dead-letter-routing-key") && !dead_letters {
            "has a dead-letter routing key but no dead-letter exchange"
        } else if is_quorum && overflow == Some("reject-publish-dlx") {
            "is a quorum queue, which cannot dead-letter rejected publishes and would drop its \
             oldest messages; use a classic queue, or `Overflow::RejectPublish`"
        } else if !is_quorum && has("x-delivery-limit") {
            "has a delivery limit, which only quorum queues have"
        } else if !is_quorum && has("x-dead-letter-strategy") {
            "has a dead-letter strategy, which only quorum queues have"
        } else if at_least_once && !dead_letters {
            "uses at-least-once dead-lettering but has no dead-letter exchange"
        } else if at_least_once && overflow != Some("reject-publish") {
            "uses at-least-once dead-lettering, which requires `Overflow::RejectPublish`"
        } else {
            return Ok(());
        };
        refuse(&format!("queue \"{}\" {fault}", self.spec.name))
    }
}

fn refuse<T>(why: &str) -> Result<T> {
    Err(Error::new(ErrorKind::Config, format!("cannot check a topology: {why}")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::topology::{HeaderMatch, Overflow};

    fn fault(topology: &Topology) -> String {
        let error = topology.check().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        error.to_string()
    }

    #[test]
    fn check_names_invalid_topology() {
        let queue = || Queue::new("q");
        let bound = |exchange: &str| Topology::new().bind("q", exchange, "k");
        for (topology, named) in [
            (
                Topology::new().exchange(Exchange::topic("x")).exchange(Exchange::fanout("x")),
                "two exchanges are called \"x\"",
            ),
            (Topology::new().exchange(Exchange::topic("")), "an exchange has no name"),
            (
                Topology::new().queue(queue()).queue(queue().classic()),
                "two queues are called \"q\"",
            ),
            (Topology::new().queue(Queue::new("")), "a queue has no name"),
            (bound(""), "bound to the default exchange"),
            (Topology::new().bind("", "x", "k"), "names no queue"),
            (Topology::new().bind_exchange("", "x", "k"), "names no exchange"),
            (Topology::new().bind_exchange("x", "", "k"), "which cannot have bindings"),
            (Topology::new().bind_exchange("x", "x", "k"), "exchange \"x\" is bound to itself"),
            (
                bound("x").bind_exchange("q", "x", "k").bind_exchange("q", "x", "k"),
                "exchange \"q\" is bound twice",
            ),
            (bound("x").bind("q", "x", "k"), "bound twice to exchange \"x\" with \"k\""),
            (Queue::new("a\n  present  queue b").into(), "a control character"),
            (
                Topology::new().queue(queue().dead_letters()).queue(Queue::new("q.dlq")),
                "queue \"q.dlq\" conflicts with the one",
            ),
            (
                Topology::from(Exchange::topic("acemq.dlx")).queue(queue().dead_letters()),
                "exchange \"acemq.dlx\" conflicts with the one",
            ),
            (queue().dead_letters().argument("x-dead-letter-exchange", "x").into(), "choose one"),
            (
                queue().exclusive().argument("x-queue-type", "quorum").into(),
                "\"q\" is of type quorum, which cannot be exclusive",
            ),
        ] {
            let fault = fault(&topology);
            assert!(fault.contains(named), "{fault}");
        }
    }

    #[test]
    fn check_names_settings_broker_would_ignore() {
        let queue = || Queue::new("q");
        let by = |headers| Topology::new().bind_headers("q", "x", headers);
        let tenant = |headers: HeaderMatch| headers.header("x-tenant", "acme").header("a", 1);
        for (topology, named) in [
            (by(tenant(HeaderMatch::all())), "\"x-tenant\", but `all` ignores"),
            (by(tenant(HeaderMatch::any())), "use `any_with_x`"),
            (by(HeaderMatch::any()), "`any` without headers"),
            (by(HeaderMatch::any_with_x()), "`any` without headers"),
            (
                by(HeaderMatch::all().header("a", 1)).exchange(Exchange::topic("x")),
                "\"x\", which is not a headers exchange",
            ),
            (
                by(HeaderMatch::all().header("a", 1)).bind_headers(
                    "q",
                    "x",
                    HeaderMatch::all().header("a", 1),
                ),
                "bound twice",
            ),
            (Exchange::topic("x").alternate("x").into(), "its own alternate"),
            (Exchange::topic("x").alternate("").into(), "cannot be the default exchange"),
            (queue().expires(Duration::from_micros(999)).into(), "would expire immediately"),
            (
                queue().dead_letter_routing_key("k").into(),
                "routing key but no dead-letter exchange",
            ),
            (queue().overflow(Overflow::RejectPublishDeadLetter).into(), "drop its oldest"),
            (queue().classic().delivery_limit(3).into(), "has a delivery limit"),
            (queue().classic().dead_letters_at_least_once().into(), "has a dead-letter strategy"),
            (queue().dead_letters_at_least_once().into(), "but has no dead-letter exchange"),
            (
                queue().dead_letters().dead_letters_at_least_once().into(),
                "`Overflow::RejectPublish`",
            ),
        ] {
            let fault = fault(&topology);
            assert!(fault.contains(named), "{fault}");
        }
        for topology in [
            by(tenant(HeaderMatch::all_with_x())).exchange(Exchange::headers("x")),
            by(HeaderMatch::all()),
            queue().classic().overflow(Overflow::RejectPublishDeadLetter).into(),
            queue()
                .dead_letter_exchange("x")
                .dead_letter_routing_key("k")
                .overflow(Overflow::RejectPublish)
                .dead_letters_at_least_once()
                .into(),
        ] {
            topology.check().unwrap();
        }
    }

    #[test]
    fn exclusive_and_auto_delete_queues_pass_check() {
        for queue in [Queue::new("q").exclusive(), Queue::new("q").auto_delete()] {
            Topology::from(queue).check().unwrap();
        }
        let twice = Topology::new().bind("q", "x", "a").bind("q", "x", "b");
        twice.check().unwrap();
    }
}
