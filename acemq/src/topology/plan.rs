//! The changes that declaring a topology would make.

use std::fmt;

use serde_json::{Value, json};

use super::headers;
use crate::{
    envelope::Headers,
    transport::{BindTarget, BindingSpec, ExchangeSpec, QueueSpec},
};

/// The changes that declaring a topology would make. Returned by
/// [`Client::plan`](crate::Client::plan).
///
/// It displays one line per object:
///
/// ```text
/// topology plan:
///   create   exchange orders (topic)
///   present  queue orders.new (quorum)
///   DRIFT    queue orders.old (classic) — …what the broker says
///   create   binding orders.new <- orders [order.*]
///   note     …what the plan cannot know
/// ```
///
/// `Client::plan_with` adds `other` lines for extra bindings, and notes on policies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopologyPlan {
    pub(super) items: Vec<PlannedObject>,
    pub(super) other_bindings: Vec<TopologyObject>,
    pub(super) notes: Vec<String>,
}

/// One exchange, queue or binding of a [`TopologyPlan`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedObject {
    /// The effect of declaring it.
    pub status: PlannedStatus,
    /// The exchange, queue or binding.
    pub object: TopologyObject,
}

/// An exchange, queue or binding, as a plan names it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopologyObject {
    /// An exchange.
    #[non_exhaustive]
    Exchange {
        /// Its name.
        name: String,
        /// `direct`, `fanout`, `headers` or `topic`.
        kind: &'static str,
    },
    /// A queue.
    #[non_exhaustive]
    Queue {
        /// Its name.
        name: String,
        /// `quorum`, `classic`, `stream`, `untyped`, or any other value of `x-queue-type`.
        kind: String,
    },
    /// A binding of a queue.
    #[non_exhaustive]
    Binding {
        /// The queue that is bound.
        queue: String,
        /// The exchange that it is bound to.
        exchange: String,
        /// The routing key.
        routing_key: String,
        /// The match condition of a headers binding, such as `all format=pdf`.
        headers: Option<String>,
    },
    /// An exchange-to-exchange binding.
    #[non_exhaustive]
    ExchangeBinding {
        /// The exchange that receives the messages.
        destination: String,
        /// The exchange that it is bound to.
        source: String,
        /// The routing key.
        routing_key: String,
        /// The match condition of a headers binding, such as `all format=pdf`.
        headers: Option<String>,
    },
}

/// The effect of declaring an object.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlannedStatus {
    /// The object is missing, or is a binding planned without the management API.
    Create,
    /// The object exists with matching settings.
    Present,
    /// The object exists with different settings. The broker rejects the declaration, or ignores it
    /// if only the management API shows the difference.
    #[non_exhaustive]
    Drift {
        /// The differing settings, with both values.
        reason: String,
    },
    /// The broker refused the query.
    #[non_exhaustive]
    Unknown {
        /// The broker's reply.
        reason: String,
        /// Whether the object is known to exist. Comparing its settings requires configure
        /// permission.
        exists: bool,
    },
}

impl TopologyPlan {
    /// All objects, in the order in which they are declared: exchanges, queues, bindings.
    #[must_use]
    pub fn objects(&self) -> &[PlannedObject] {
        &self.items
    }

    /// The objects to create. Without the management API this includes all bindings.
    pub fn changes(&self) -> impl Iterator<Item = &PlannedObject> {
        self.items.iter().filter(|item| item.status == PlannedStatus::Create)
    }

    /// Whether any object exists with different settings.
    #[must_use]
    pub fn has_drift(&self) -> bool {
        self.items.iter().any(|item| matches!(item.status, PlannedStatus::Drift { .. }))
    }

    /// Existing bindings to the topology's queues and exchanges that it does not list. Applying
    /// never removes them. Empty without the management API.
    #[must_use]
    pub fn other_bindings(&self) -> &[TopologyObject] {
        &self.other_bindings
    }

    /// Notes on the plan's limitations or, with the management API, on applicable policies.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Serializes the plan as JSON with `drift`, `changes`, `objects`, `other_bindings` and
    /// `notes`. Each object has `status`, `object` and its identifying fields.
    #[must_use]
    pub fn to_json(&self) -> String {
        let objects: Vec<Value> = self.items.iter().map(PlannedObject::json).collect();
        json!({
            "drift": self.has_drift(),
            "changes": self.changes().count(),
            "objects": objects,
            "other_bindings": self.other_bindings.iter().map(TopologyObject::json).collect::<Vec<_>>(),
            "notes": self.notes,
        })
        .to_string()
    }
}

impl fmt::Display for TopologyPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("topology plan:")?;
        if self.items.is_empty() {
            return f.write_str("\n  nothing declared");
        }
        self.items.iter().try_for_each(|item| write!(f, "\n  {item}"))?;
        self.other_bindings.iter().try_for_each(|other| write!(f, "\n  other    {other}"))?;
        self.notes.iter().try_for_each(|note| write!(f, "\n  note     {note}"))
    }
}

impl PlannedObject {
    fn json(&self) -> Value {
        let mut json = self.object.json();
        json["status"] = self.status.word().to_ascii_lowercase().into();
        if let Some(reason) = self.status.reason() {
            json["reason"] = reason.into();
        }
        json
    }
}

impl TopologyObject {
    fn json(&self) -> Value {
        let mut json = match self {
            Self::Exchange { name, kind } => {
                json!({"object": "exchange", "name": name, "kind": kind})
            }
            Self::Queue { name, kind } => {
                json!({"object": "queue", "name": name, "kind": kind})
            }
            Self::Binding { queue, exchange, routing_key, .. } => json!({
                "object": "binding",
                "queue": queue,
                "exchange": exchange,
                "routing_key": routing_key,
            }),
            Self::ExchangeBinding { destination, source, routing_key, .. } => json!({
                "object": "exchange_binding",
                "destination": destination,
                "source": source,
                "routing_key": routing_key,
            }),
        };
        if let Self::Binding { headers: Some(headers), .. }
        | Self::ExchangeBinding { headers: Some(headers), .. } = self
        {
            json["headers"] = headers.as_str().into();
        }
        json
    }
}

impl fmt::Display for PlannedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<8} {}", self.status.word(), self.object)?;
        self.status.reason().map_or(Ok(()), |reason| write!(f, " — {reason}"))
    }
}

impl PlannedStatus {
    fn word(&self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Present => "present",
            Self::Drift { .. } => "DRIFT",
            Self::Unknown { .. } => "UNKNOWN",
        }
    }

    fn reason(&self) -> Option<&str> {
        match self {
            Self::Drift { reason } | Self::Unknown { reason, .. } => Some(reason),
            Self::Create | Self::Present => None,
        }
    }
}

impl fmt::Display for TopologyObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exchange { name, kind } => write!(f, "exchange {name} ({kind})"),
            Self::Queue { name, kind } => write!(f, "queue {name} ({kind})"),
            Self::Binding { queue, exchange, routing_key, headers } => {
                let by = headers.as_ref().unwrap_or(routing_key);
                write!(f, "binding {queue} <- {exchange} [{by}]")
            }
            Self::ExchangeBinding { destination, source, routing_key, headers } => {
                let by = headers.as_ref().unwrap_or(routing_key);
                write!(f, "binding exchange {destination} <- {source} [{by}]")
            }
        }
    }
}

impl From<&ExchangeSpec> for TopologyObject {
    fn from(exchange: &ExchangeSpec) -> Self {
        Self::Exchange { name: exchange.name.clone(), kind: exchange.kind.as_str() }
    }
}

impl From<&QueueSpec> for TopologyObject {
    fn from(queue: &QueueSpec) -> Self {
        Self::Queue { name: queue.name.clone(), kind: kind(&queue.arguments).to_owned() }
    }
}

impl From<&BindingSpec> for TopologyObject {
    fn from(binding: &BindingSpec) -> Self {
        let BindingSpec { target, exchange, routing_key, arguments } = binding.clone();
        let headers = headers::shown(&arguments);
        match target {
            BindTarget::Queue(queue) => Self::Binding { queue, exchange, routing_key, headers },
            BindTarget::Exchange(destination) => {
                Self::ExchangeBinding { destination, source: exchange, routing_key, headers }
            }
        }
    }
}

fn kind(arguments: &Headers) -> &str {
    arguments.get("x-queue-type").and_then(|kind| kind.as_str()).unwrap_or("untyped")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{HeaderMatch, Topology};

    fn queue(name: &str, kind: &str, status: PlannedStatus) -> PlannedObject {
        let object = TopologyObject::Queue { name: name.to_owned(), kind: kind.to_owned() };
        PlannedObject { status, object }
    }

    fn plan() -> TopologyPlan {
        let exchange = TopologyObject::Exchange { name: "orders".to_owned(), kind: "topic" };
        let binding = TopologyObject::Binding {
            queue: "orders.new".to_owned(),
            exchange: "orders".to_owned(),
            routing_key: "order.*".to_owned(),
            headers: None,
        };
        let reason = "x-message-ttl is 10 there and 20 here".to_owned();
        let items = vec![
            PlannedObject { status: PlannedStatus::Create, object: exchange },
            queue("orders.new", "quorum", PlannedStatus::Present),
            queue("orders.old", "classic", PlannedStatus::Drift { reason }),
            PlannedObject { status: PlannedStatus::Create, object: binding },
        ];
        TopologyPlan { items, ..TopologyPlan::default() }
    }

    #[test]
    fn plan_lists_other_bindings_and_notes_last() {
        let mut plan = plan();
        plan.items.truncate(1);
        plan.other_bindings.push(TopologyObject::Binding {
            queue: "orders.new".to_owned(),
            exchange: "audit".to_owned(),
            routing_key: "#".to_owned(),
            headers: None,
        });
        plan.notes.push("policy \"short\" sets max-length=5 on queue orders.new".to_owned());
        assert_eq!(
            plan.to_string(),
            "topology plan:\n\
             \x20 create   exchange orders (topic)\n\
             \x20 other    binding orders.new <- audit [#]\n\
             \x20 note     policy \"short\" sets max-length=5 on queue orders.new"
        );
        let read: Value = serde_json::from_str(&plan.to_json()).unwrap();
        assert_eq!(read["changes"], 1);
        assert_eq!(
            read["other_bindings"],
            json!([{
                "object": "binding", "queue": "orders.new", "exchange": "audit", "routing_key": "#"
            }])
        );
        assert_eq!(read["notes"], json!(plan.notes()));
    }

    #[test]
    fn plan_display_matches_other_libraries() {
        assert_eq!(
            plan().to_string(),
            "topology plan:\n\
             \x20 create   exchange orders (topic)\n\
             \x20 present  queue orders.new (quorum)\n\
             \x20 DRIFT    queue orders.old (classic) — x-message-ttl is 10 there and 20 here\n\
             \x20 create   binding orders.new <- orders [order.*]"
        );
        let nothing = TopologyPlan::default();
        assert_eq!(nothing.to_string(), "topology plan:\n  nothing declared");
        assert!(plan().has_drift() && !nothing.has_drift());
        assert_eq!((plan().changes().count(), nothing.changes().count()), (2, 0));
    }

    #[test]
    fn headers_binding_shows_headers_in_plan() {
        let asked = HeaderMatch::any_with_x()
            .header("x-tenant", "acme\n  DRIFT  nothing")
            .header("pages", 1_i64)
            .header("final", true)
            .present("format");
        let topology = Topology::new().bind_headers("q", "documents", asked);
        let object = TopologyObject::from(&topology.bindings[0]);
        let headers = r"any-with-x final=true, format, pages=1, x-tenant=acme\n  DRIFT  nothing";
        assert_eq!(object.to_string(), format!("binding q <- documents [{headers}]"));
        let item = PlannedObject { status: PlannedStatus::Create, object };
        assert_eq!(item.json()["headers"], headers);
    }

    #[test]
    fn plan_serializes_to_json() {
        let read: Value = serde_json::from_str(&plan().to_json()).unwrap();
        assert_eq!(
            read,
            json!({
                "drift": true,
                "changes": 2,
                "objects": [
                    {"status": "create", "object": "exchange", "name": "orders", "kind": "topic"},
                    {"status": "present", "object": "queue", "name": "orders.new", "kind": "quorum"},
                    {
                        "status": "drift", "object": "queue", "name": "orders.old",
                        "kind": "classic", "reason": "x-message-ttl is 10 there and 20 here"
                    },
                    {
                        "status": "create", "object": "binding", "queue": "orders.new",
                        "exchange": "orders", "routing_key": "order.*"
                    },
                ],
                "other_bindings": [],
                "notes": [],
            })
        );
    }
}
