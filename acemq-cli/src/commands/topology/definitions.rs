//! RabbitMQ's definitions format (`definitions.json`).
//!
//! A warning names everything that is skipped: other sections and virtual hosts, keys that RabbitMQ
//! ignores too, exchanges of a plugin's type, and transient or server-named queues with their
//! bindings. Settings that have no effect without a policy, such as a dead-letter routing key
//! without an exchange, are accepted with a warning.
//!
//! RabbitMQ exports the bindings of an exclusive queue, but not the queue. In a file that RabbitMQ
//! wrote, a binding's missing queue is therefore taken as exclusive if the broker also lacks it or
//! refuses access. In any other file, it is an error.
//!
//! The text `undefined` has two special meanings. RabbitMQ's import uses it for a missing routing
//! key, so on a fanout or headers exchange it counts as the empty key. RabbitMQ also reports a
//! header that is matched by its presence as `undefined`, so a binding to that literal value can be
//! neither compared nor exported.

use std::collections::{BTreeMap, BTreeSet};

use acemq::{
    Client, ErrorKind, Exchange, ExchangeKind, HeaderValue, Headers, Queue, Topology,
    management::Management,
};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error as _, IgnoredAny},
};
use serde_json::Value;

use crate::{failure::Result, outgoing, output::header_value};

const QUEUE_TYPE: &str = "x-queue-type";

/// The keys of an entry that RabbitMQ's import ignores too, such as `description`.
type Ignored = BTreeMap<String, IgnoredAny>;

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Definitions {
    exchanges: Vec<ExchangeEntry>,
    queues: Vec<QueueEntry>,
    bindings: Vec<BindingEntry>,
    /// Users, policies, version numbers and so on.
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

#[derive(Debug, Deserialize, Serialize)]
struct ExchangeEntry {
    name: String,
    #[serde(skip_serializing)]
    vhost: Option<String>,
    r#type: String,
    #[serde(default = "durable")]
    durable: bool,
    #[serde(default)]
    auto_delete: bool,
    #[serde(default)]
    internal: bool,
    #[serde(default)]
    arguments: Arguments,
    #[serde(flatten, skip_serializing)]
    ignored: Ignored,
}

#[derive(Debug, Deserialize, Serialize)]
struct QueueEntry {
    name: String,
    #[serde(skip_serializing)]
    vhost: Option<String>,
    #[serde(skip_serializing)]
    r#type: Option<String>,
    #[serde(default = "durable")]
    durable: bool,
    #[serde(default)]
    auto_delete: bool,
    #[serde(default)]
    arguments: Arguments,
    #[serde(flatten, skip_serializing)]
    ignored: Ignored,
}

#[derive(Debug, Deserialize, Serialize)]
struct BindingEntry {
    source: String,
    #[serde(skip_serializing)]
    vhost: Option<String>,
    destination: String,
    destination_type: Destination,
    #[serde(default)]
    routing_key: String,
    #[serde(default)]
    arguments: Arguments,
    #[serde(skip_serializing, rename = "properties_key")]
    _properties_key: Option<String>,
    #[serde(flatten, skip_serializing)]
    ignored: Ignored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum Destination {
    Exchange,
    Queue,
}

/// RabbitMQ's default on import.
fn durable() -> bool {
    true
}

#[derive(Debug, Default)]
struct Arguments(Headers);

impl<'de> Deserialize<'de> for Arguments {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::Object(object) => outgoing::headers(&object).map(Self).map_err(D::Error::custom),
            // RabbitMQ writes an empty table in these ways too.
            Value::Null => Ok(Self::default()),
            Value::Array(values) if values.is_empty() => Ok(Self::default()),
            _ => Err(D::Error::custom("expected an object of arguments")),
        }
    }
}

impl Serialize for Arguments {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, header_value(value))))
    }
}

/// Whether every virtual host has this exchange.
fn is_built_in(exchange: &str) -> bool {
    exchange.is_empty() || exchange.starts_with("amq.")
}

fn warn_of_ignored<'a>(
    section: &str,
    entries: impl Iterator<Item = &'a Ignored>,
    warn: impl Fn(String),
) {
    let keys: BTreeSet<_> = entries.flat_map(Ignored::keys).map(|key| format!("{key:?}")).collect();
    if !keys.is_empty() {
        warn(format!("ignored unknown keys of {section}: {}", Vec::from_iter(keys).join(", ")));
    }
}

impl Definitions {
    pub(super) fn is_empty(&self) -> bool {
        self.exchanges.is_empty() && self.queues.is_empty() && self.bindings.is_empty()
    }

    /// Reads a virtual host. Exclusive queues belong to their connections and are left out.
    pub(super) async fn export(management: &Management, warn: impl Fn(String)) -> Result<Self> {
        let mut all = Self::default();
        let mut bind = |source, destination, destination_type, routing_key, arguments| {
            let mut binding = BindingEntry {
                source,
                vhost: None,
                destination,
                destination_type,
                routing_key,
                arguments: Arguments(arguments),
                _properties_key: None,
                ignored: Ignored::new(),
            };
            binding.restore_void_values(&warn);
            all.bindings.push(binding);
        };
        let mut exchanges = management.exchanges().await?;
        exchanges.sort_by(|one, other| one.name.cmp(&other.name));
        // A request for each exchange, because there are usually far more queues.
        let mut by_queue = BTreeMap::<_, Vec<_>>::new();
        for exchange in exchanges.into_iter().filter(|exchange| !exchange.name.is_empty()) {
            for it in management.queue_bindings_from(&exchange.name).await? {
                by_queue.entry(it.queue.clone()).or_default().push(it);
            }
            for it in management.exchange_bindings_of(&exchange.name).await? {
                bind(
                    it.source,
                    it.destination,
                    Destination::Exchange,
                    it.routing_key,
                    it.arguments,
                );
            }
            all.exchanges.extend((!is_built_in(&exchange.name)).then_some(ExchangeEntry {
                name: exchange.name,
                vhost: None,
                r#type: exchange.kind,
                durable: exchange.durable,
                auto_delete: exchange.auto_delete,
                internal: exchange.internal,
                arguments: Arguments(exchange.arguments),
                ignored: Ignored::new(),
            }));
        }
        for mut queue in management.queues().await?.into_iter().filter(|queue| !queue.exclusive) {
            for it in by_queue.remove(&queue.name).unwrap_or_default() {
                bind(it.exchange, it.queue, Destination::Queue, it.routing_key, it.arguments);
            }
            // Another virtual host may have another default type.
            queue.arguments.insert(QUEUE_TYPE.to_owned(), queue.kind.into());
            all.queues.push(QueueEntry {
                name: queue.name,
                vhost: None,
                r#type: None,
                durable: queue.durable,
                auto_delete: queue.auto_delete,
                arguments: Arguments(queue.arguments),
                ignored: Ignored::new(),
            });
        }
        Ok(all)
    }

    /// `warn` is told of everything that is left out.
    pub(super) fn topology(self, warn: impl Fn(String)) -> std::result::Result<Topology, String> {
        let has_entries = |value: &Value| value.as_array().is_some_and(|list| !list.is_empty());
        let sections = self.others.iter().filter(|(_, value)| has_entries(value));
        let sections: Vec<_> = sections.map(|(name, _)| name.as_str()).collect();
        if !sections.is_empty() {
            warn(format!("skipped sections: {}", sections.join(", ")));
        }
        warn_of_ignored("exchanges", self.exchanges.iter().map(|entry| &entry.ignored), &warn);
        warn_of_ignored("queues", self.queues.iter().map(|entry| &entry.ignored), &warn);
        warn_of_ignored("bindings", self.bindings.iter().map(|entry| &entry.ignored), &warn);
        let mut topology = Topology::new();
        let mut skipped = BTreeSet::new();
        for entry in self.exchanges.into_iter().filter(|entry| !is_built_in(&entry.name)) {
            let name = entry.name.clone();
            match entry.exchange()? {
                Some(exchange) => topology = topology.exchange(exchange),
                None => {
                    warn(format!(
                        "skipped exchange \"{name}\" and its bindings: it needs a plugin"
                    ));
                    skipped.insert((Destination::Exchange, name));
                }
            }
        }
        for entry in self.queues {
            if entry.durable && !entry.name.starts_with("amq.") {
                topology = topology.queue(entry.queue()?);
            } else {
                let name = entry.name;
                warn(format!(
                    "skipped queue \"{name}\" and its bindings: it is transient or server-named"
                ));
                skipped.insert((Destination::Queue, name));
            }
        }
        for mut it in self.bindings {
            let is_skipped = |kind, name: &str| skipped.contains(&(kind, name.to_owned()));
            if it.source.is_empty()
                || is_skipped(Destination::Exchange, &it.source)
                || is_skipped(it.destination_type, &it.destination)
            {
                continue;
            }
            it.restore_void_values(&warn);
            let bind = match it.destination_type {
                Destination::Queue => Topology::bind_with_arguments,
                Destination::Exchange => Topology::bind_exchange_with_arguments,
            };
            topology = bind(topology, it.destination, it.source, it.routing_key, it.arguments.0);
        }
        Ok(topology)
    }

    /// Whether RabbitMQ wrote the file.
    fn is_export(&self) -> bool {
        ["rabbit_version", "rabbitmq_version"].iter().any(|key| self.others.contains_key(*key))
    }

    /// RabbitMQ exports the bindings of exclusive queues, but not those queues. A queue that was
    /// only deleted from the file keeps its bindings, because the broker has it.
    pub(super) async fn skip_exclusive_bindings(
        &mut self,
        mq: &Client,
        warn: impl Fn(String),
    ) -> Result {
        if !self.is_export() {
            return Ok(());
        }
        let bound = self.bindings.iter().filter_map(BindingEntry::queue);
        let mut unlisted: BTreeSet<_> = bound.map(str::to_owned).collect();
        for queue in &self.queues {
            unlisted.remove(&queue.name);
        }
        for name in unlisted {
            let why = match mq.inspect_queue(&name).await {
                Ok(Some(_)) => continue,
                Ok(None) => "does not have it",
                Err(error) if error.kind() == ErrorKind::Refused => "refuses access to it",
                Err(error) => return Err(error.into()),
            };
            warn(format!(
                "skipped the bindings of queue \"{name}\", which is probably exclusive: it is not \
                 in the export, and the broker {why}"
            ));
            self.bindings.retain(|binding| binding.queue() != Some(&name));
        }
        Ok(())
    }

    /// A file of several virtual hosts must have `vhost`. A file of one applies to any.
    pub(super) fn select(
        &mut self,
        vhost: &str,
        warn: impl Fn(String),
    ) -> std::result::Result<(), String> {
        let named = (self.exchanges.iter().map(|exchange| &exchange.vhost))
            .chain(self.queues.iter().map(|queue| &queue.vhost))
            .chain(self.bindings.iter().map(|binding| &binding.vhost));
        let mut others: BTreeSet<_> = named.flatten().map(|name| format!("{name:?}")).collect();
        let has_vhost = others.remove(&format!("{vhost:?}"));
        let count = others.len();
        let others = Vec::from_iter(others).join(", ");
        match (has_vhost, count) {
            (_, 0) => {}
            (false, 1) => warn(format!("using virtual host {others} of the file for {vhost:?}")),
            (false, _) => {
                return Err(format!(
                    "it has the virtual hosts {others}, but the broker URL names {vhost:?}"
                ));
            }
            (true, _) => {
                warn(format!("skipped virtual hosts: {others}"));
                let is_wanted = |of: &Option<String>| of.as_deref().is_none_or(|of| of == vhost);
                self.exchanges.retain(|exchange| is_wanted(&exchange.vhost));
                self.queues.retain(|queue| is_wanted(&queue.vhost));
                self.bindings.retain(|binding| is_wanted(&binding.vhost));
            }
        }
        Ok(())
    }
}

impl ExchangeEntry {
    /// `None` for a plugin's type.
    fn exchange(self) -> std::result::Result<Option<Exchange>, String> {
        let kind = match &*self.r#type {
            "direct" => ExchangeKind::Direct,
            "fanout" => ExchangeKind::Fanout,
            "headers" => ExchangeKind::Headers,
            "topic" => ExchangeKind::Topic,
            plugin if plugin.starts_with("x-") => return Ok(None),
            other => {
                return Err(format!("exchange {:?} has the unknown type {other:?}", self.name));
            }
        };
        let mut exchange = Exchange::new(self.name, kind);
        if self.internal {
            exchange = exchange.internal();
        }
        if !self.durable {
            exchange = exchange.transient();
        }
        if self.auto_delete {
            exchange = exchange.auto_delete();
        }
        let arguments = self.arguments.0.into_iter();
        Ok(Some(arguments.fold(exchange, |exchange, (name, value)| exchange.argument(name, value))))
    }
}

impl QueueEntry {
    fn queue(mut self) -> std::result::Result<Queue, String> {
        let kind = self.arguments.0.remove(QUEUE_TYPE).or_else(|| self.r#type.map(Into::into));
        let mut queue = Queue::new(&*self.name).untyped();
        if self.auto_delete {
            queue = queue.auto_delete();
        }
        match kind.as_ref().map(|kind| kind.as_str().unwrap_or_default()) {
            // Some versions of RabbitMQ export a missing type as "undefined".
            None | Some("undefined") => {}
            Some(kind @ ("classic" | "quorum" | "stream")) => {
                queue = queue.argument(QUEUE_TYPE, kind);
            }
            Some(other) => {
                return Err(format!("queue {:?} has the unknown type {other:?}", self.name));
            }
        }
        Ok(self
            .arguments
            .0
            .into_iter()
            .fold(queue, |queue, (name, value)| queue.argument(name, value)))
    }
}

impl BindingEntry {
    fn queue(&self) -> Option<&str> {
        (self.destination_type == Destination::Queue).then_some(&self.destination)
    }

    /// RabbitMQ writes a void value, which matches any value of a header, as "undefined".
    fn restore_void_values(&mut self, warn: impl Fn(String)) {
        for (name, value) in &mut self.arguments.0 {
            if value.as_str() == Some("undefined") {
                *value = HeaderValue::Null;
                warn(format!(
                    "the binding of \"{}\" to \"{}\" has {name} = \"undefined\", which is taken \
                     to match any value",
                    self.destination, self.source
                ));
            }
        }
    }
}
