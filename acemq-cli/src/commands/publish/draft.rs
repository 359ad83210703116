//! A message read from the input.
//!
//! With `--envelopes`, a message keeps its ids, type, version, `x-acemq-claim`, reply address,
//! headers, properties and body, including the digits of numbers. Integer headers are widened, and
//! flags override these values. A warning names what is dropped: fields such as `attempt`, `error`,
//! `failed_at`, `first_seen`, `origin`, `replayed` and `route`, and the property `user_id`. A dead
//! letter is refused if its own destination would return it to its dead-letter queue.

use std::time::{Duration, UNIX_EPOCH};

use acemq::{Headers, publish::SendMessage};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use clap::Args;
use serde::{Deserialize, Deserializer, de::IgnoredAny};
use serde_json::{Map, Value, value::RawValue};

use crate::{
    commands::dlq::{home_of, retention},
    duration::parse_timestamp,
    failure::{Failure, Result},
    input,
    outgoing::{Target, headers},
    property::Property,
};

pub(super) const FORMAT: &str = "each message must have the format of `acemq consume --json`; \
                                 `acemq dlq import` reads the output of `acemq dlq export`";

/// A message and its place in the input.
#[derive(Debug)]
pub(super) struct Draft {
    /// `line 3`, where there is more than one message.
    pub(super) place: Option<String>,
    /// The destination in the message's own fields.
    pub(super) target: Option<Target>,
    /// Whether `target` leads back to the dead-letter queue that the message was read from.
    pub(super) is_dead_letter: bool,
    /// Whether receivers may have seen its id and forgotten it.
    pub(super) may_be_forgotten: bool,
    pub(super) content_type: String,
    pub(super) body: Bytes,
    pub(super) fields: Fields,
    /// The fields of the input that the published message does not have.
    pub(super) dropped: Vec<&'static str>,
}

/// A message's envelope fields and properties.
#[derive(Clone, Debug, Default)]
pub(super) struct Fields {
    id: Option<String>,
    id_is_generated: bool,
    message_type: Option<String>,
    version: Option<u32>,
    correlation_id: Option<String>,
    causation_id: Option<String>,
    ordering_key: Option<String>,
    claim: Option<String>,
    reply_to: Option<String>,
    headers: Headers,
    properties: Vec<Property>,
    priority: Option<u8>,
    expiration: Option<Duration>,
    is_transient: bool,
}

// References to other messages, which `acemq request` does not take.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Envelope")]
pub(super) struct TraceArguments {
    /// Correlation id [default: the message id]
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// Id of the message that caused this one
    #[arg(long, value_name = "ID")]
    causation_id: Option<String>,
    /// Entity whose messages stay in order, such as an order's id
    #[arg(long, value_name = "KEY")]
    ordering_key: Option<String>,
    /// Application-defined claim header
    #[arg(long, value_name = "URI")]
    claim: Option<String>,
    /// Reply queue
    #[arg(long, value_name = "QUEUE")]
    reply_to: Option<String>,
}

impl From<&TraceArguments> for Fields {
    fn from(arguments: &TraceArguments) -> Self {
        let TraceArguments { correlation_id, causation_id, ordering_key, claim, reply_to } =
            arguments.clone();
        Self { correlation_id, causation_id, ordering_key, claim, reply_to, ..Self::default() }
    }
}

impl Fields {
    pub(super) fn apply<'a>(&self, mut message: SendMessage<'a>) -> SendMessage<'a> {
        if let Some(id) = &self.id {
            message = if self.id_is_generated { message.generated_id(id) } else { message.id(id) };
        }
        if let Some(message_type) = &self.message_type {
            message = message.message_type(message_type);
        }
        if let Some(version) = self.version {
            message = message.version(version);
        }
        if let Some(id) = &self.correlation_id {
            message = message.correlation_id(id);
        }
        if let Some(id) = &self.causation_id {
            message = message.causation_id(id);
        }
        if let Some(key) = &self.ordering_key {
            message = message.ordering_key(key);
        }
        if let Some(claim) = &self.claim {
            message = message.claim(claim);
        }
        if let Some(address) = &self.reply_to {
            message = message.reply_to(address);
        }
        if let Some(priority) = self.priority {
            message = message.priority(priority);
        }
        if let Some(expiration) = self.expiration {
            message = message.expiration(expiration);
        }
        if self.is_transient {
            message = message.transient();
        }
        let message =
            self.properties.iter().fold(message, |message, property| property.apply(message));
        message.headers(self.headers.clone())
    }
}

/// A message in the format of `consume --json`. Its history, such as the attempt and the error, is
/// not part of a new message.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "the ignored fields tell known keys from misspelled ones")]
pub(super) struct Given {
    id: Option<String>,
    #[serde(default)]
    id_is_generated: bool,
    r#type: Option<String>,
    version: Option<u32>,
    correlation_id: Option<String>,
    causation_id: Option<String>,
    ordering_key: Option<String>,
    claim: Option<String>,
    reply_to: Option<String>,
    #[serde(default)]
    headers: Map<String, Value>,
    #[serde(default)]
    properties: GivenProperties,
    exchange: Option<String>,
    routing_key: Option<String>,
    content_type: Option<String>,
    #[serde(default, deserialize_with = "also_null")]
    body: Option<Box<RawValue>>,
    body_text: Option<String>,
    body_base64: Option<String>,
    queue: Option<String>,
    error: Option<IgnoredAny>,
    attempt: Option<u32>,
    failed_at: Option<IgnoredAny>,
    first_seen: Option<Value>,
    origin: Option<IgnoredAny>,
    original_exchange: Option<String>,
    original_routing_key: Option<String>,
    redelivered: Option<IgnoredAny>,
    replayed: Option<IgnoredAny>,
    route: Option<IgnoredAny>,
}

impl Given {
    /// `queue` and `redelivered` are not listed: they describe a delivery, not the message.
    fn dropped(&self) -> Vec<&'static str> {
        let differs = |one: &Option<String>, other| one.is_some() && one != other;
        let properties = &self.properties;
        let fields = [
            ("attempt", self.attempt > Some(1)),
            ("error", self.error.is_some()),
            ("failed_at", self.failed_at.is_some()),
            ("first_seen", self.first_seen.is_some()),
            ("origin", self.origin.is_some()),
            ("original_exchange", differs(&self.original_exchange, &self.exchange)),
            ("original_routing_key", differs(&self.original_routing_key, &self.routing_key)),
            ("properties.message_id", differs(&properties.message_id, &self.id)),
            ("properties.reply_to", differs(&properties.reply_to, &self.reply_to)),
            ("properties.user_id", properties.user_id.is_some()),
            ("replayed", self.replayed.is_some()),
            ("route", self.route.is_some()),
            ("x-acemq-* headers", self.headers.keys().any(|name| name.starts_with("x-acemq-"))),
        ];
        fields.into_iter().filter_map(|(name, is_dropped)| is_dropped.then_some(name)).collect()
    }

    fn may_be_forgotten(&self) -> bool {
        let first_seen = self.first_seen.as_ref().and_then(Value::as_str);
        let published = first_seen
            .and_then(parse_timestamp)
            .or_else(|| UNIX_EPOCH.checked_add(Duration::from_secs(self.properties.timestamp?)));
        // Input without a time or a source queue is a new message.
        let was_sent = published.is_some() || self.first_seen.is_some() || self.queue.is_some();
        self.id.is_some() && was_sent && retention::may_be_forgotten(published)
    }

    fn is_dead_letter(&self) -> bool {
        let holds_failures = |name: &Option<String>| name.as_deref().and_then(home_of).is_some();
        let has_failed = self.error.is_some() || holds_failures(&self.queue);
        has_failed
            && match self.exchange.as_deref().unwrap_or_default() {
                "" | "acemq.dlx" => holds_failures(&self.routing_key),
                "acemq.retry" => false,
                // The broker routed it through a dead-letter exchange of the application.
                exchange => self
                    .headers
                    .get("x-death")
                    .is_some_and(|deaths| deaths[0]["exchange"] != exchange),
            }
    }
}

/// The AMQP properties. `user_id` is dropped, because the broker accepts only this client's own.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "the ignored fields tell known keys from misspelled ones")]
struct GivenProperties {
    app_id: Option<String>,
    cluster_id: Option<String>,
    content_encoding: Option<String>,
    correlation_id: Option<String>,
    timestamp: Option<u64>,
    r#type: Option<String>,
    content_type: Option<IgnoredAny>,
    delivery_mode: Option<u8>,
    /// In milliseconds.
    expiration: Option<u64>,
    message_id: Option<String>,
    priority: Option<u8>,
    reply_to: Option<String>,
    user_id: Option<IgnoredAny>,
}

impl From<GivenProperties> for Vec<Property> {
    fn from(given: GivenProperties) -> Self {
        let properties = [
            given.app_id.map(Property::AppId),
            given.cluster_id.map(Property::ClusterId),
            given.content_encoding.map(Property::ContentEncoding),
            given.correlation_id.map(Property::CorrelationId),
            given.timestamp.and_then(Property::timestamp),
            given.r#type.map(Property::Type),
        ];
        properties.into_iter().flatten().collect()
    }
}

/// `null` is a body as well.
fn also_null<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(deserializer).map(Some)
}

impl Draft {
    /// The arguments override the message's fields.
    pub(super) fn new(given: Given, place: String, arguments: &TraceArguments) -> Result<Self> {
        let refused = |why: String| Failure::usage(format!("{place}: {why}")).help(FORMAT);
        let is_dead_letter = given.is_dead_letter();
        let dropped = given.dropped();
        let may_be_forgotten = given.may_be_forgotten();
        let (content_type, body) = match (given.body, given.body_text, given.body_base64) {
            (Some(json), None, None) => (input::JSON, String::from(Box::<str>::from(json)).into()),
            (None, Some(text), None) => (input::TEXT, text.into()),
            (None, None, Some(text)) => {
                let body = BASE64_STANDARD.decode(text);
                let body =
                    body.map_err(|error| refused(format!("invalid body_base64: {error}")))?;
                (input::BYTES, body.into())
            }
            (None, None, None) => return Err(refused("the message has no body".to_owned())),
            _ => return Err(refused("the message has more than one body".to_owned())),
        };
        let fields = Fields {
            id: given.id,
            id_is_generated: given.id_is_generated,
            message_type: given.r#type,
            version: given.version,
            correlation_id: arguments.correlation_id.clone().or(given.correlation_id),
            causation_id: arguments.causation_id.clone().or(given.causation_id),
            ordering_key: arguments.ordering_key.clone().or(given.ordering_key),
            claim: arguments.claim.clone().or(given.claim),
            reply_to: arguments.reply_to.clone().or(given.reply_to),
            priority: given.properties.priority,
            expiration: given.properties.expiration.map(Duration::from_millis),
            is_transient: given.properties.delivery_mode == Some(1),
            properties: given.properties.into(),
            headers: headers(&given.headers)
                .map_err(|why| refused(format!("invalid headers: {why}")))?,
        };
        let target = given.routing_key.map(|routing_key| Target {
            exchange: given.exchange.unwrap_or_default(),
            routing_key,
        });
        let content_type = given.content_type.unwrap_or_else(|| content_type.to_owned());
        Ok(Self {
            place: Some(place),
            target,
            is_dead_letter,
            may_be_forgotten,
            content_type,
            body,
            fields,
            dropped,
        })
    }
}
