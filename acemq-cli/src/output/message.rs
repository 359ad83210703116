//! A message: its envelope, its headers and its body.

use std::time::{SystemTime, UNIX_EPOCH};

use acemq::{Envelope, HeaderValue, Headers, Message, Properties, replay::QueuedMessage};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde::Serialize;
use serde_json::{Map, Value, json, value::RawValue};

use super::{Body, Line, Output, counted, escape, timestamp};
use crate::{failure::Result, input};

/// The column in which field values start.
const INDENT: usize = 14;

/// A consumed or peeked message, for display.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageView<'a> {
    envelope: &'a Envelope,
    properties: &'a Properties,
    queue: &'a str,
    exchange: &'a str,
    routing_key: &'a str,
    original_exchange: &'a str,
    original_routing_key: &'a str,
    redelivered: bool,
    /// The failure reason of a dead letter.
    reason: Option<&'a str>,
    failed_at: Option<SystemTime>,
    body: Body<'a>,
    /// A binary body as JSON.
    decoded: Option<&'a str>,
    content_type: Option<&'a str>,
}

impl<'a> From<&'a Message<Bytes>> for MessageView<'a> {
    fn from(message: &'a Message<Bytes>) -> Self {
        let content_type = message.content_type();
        Self {
            envelope: message.envelope(),
            properties: message.properties(),
            queue: message.queue(),
            exchange: message.exchange(),
            routing_key: message.routing_key(),
            original_exchange: message.exchange(),
            original_routing_key: message.routing_key(),
            redelivered: message.redelivered(),
            reason: message.envelope().error(),
            failed_at: None,
            body: Body::new(content_type, message.payload()),
            decoded: None,
            content_type,
        }
    }
}

impl<'a> From<&'a QueuedMessage> for MessageView<'a> {
    fn from(message: &'a QueuedMessage) -> Self {
        let content_type = message.content_type();
        Self {
            envelope: message.envelope(),
            properties: message.properties(),
            queue: message.queue(),
            exchange: message.exchange(),
            routing_key: message.routing_key(),
            original_exchange: message.original_exchange(),
            original_routing_key: message.original_routing_key(),
            redelivered: message.redelivered(),
            reason: message.reason(),
            failed_at: message.failed_at(),
            body: Body::new(content_type, message.body()),
            decoded: None,
            content_type,
        }
    }
}

#[derive(Serialize)]
struct Fields<'a> {
    id: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    id_is_generated: bool,
    r#type: &'a str,
    version: u32,
    correlation_id: &'a str,
    causation_id: Option<&'a str>,
    ordering_key: Option<&'a str>,
    origin: Option<&'a str>,
    attempt: u32,
    first_seen: Option<String>,
    error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_at: Option<String>,
    claim: Option<&'a str>,
    reply_to: Option<&'a str>,
    route: Option<Value>,
    replayed: Option<Value>,
    headers: Map<String, Value>,
    properties: Map<String, Value>,
    queue: &'a str,
    exchange: &'a str,
    routing_key: &'a str,
    original_exchange: &'a str,
    original_routing_key: &'a str,
    redelivered: bool,
    content_type: Option<&'a str>,
    #[serde(flatten)]
    body: Body<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<&'a RawValue>,
}

impl<'a> MessageView<'a> {
    /// Shows this JSON for a binary body. JSON output has both.
    pub(crate) fn decoded(self, decoded: Option<&'a str>) -> Self {
        Self { decoded, ..self }
    }

    /// Prints a line of JSON, or a block of text.
    pub(crate) fn print(&self, output: &Output) -> Result {
        if output.is_json() { output.object(&self.fields()) } else { self.print_block(output) }
    }

    /// Prints the body alone, and after text a line break.
    pub(crate) fn print_body(&self, output: &Output) -> Result {
        output.bytes(self.body.bytes(), self.body.is_text())
    }

    fn fields(&self) -> Fields<'_> {
        let envelope = self.envelope;
        let replayed = envelope.replayed();
        Fields {
            id: envelope.id(),
            id_is_generated: envelope.has_generated_id(),
            r#type: envelope.message_type(),
            version: envelope.version(),
            correlation_id: envelope.correlation_id(),
            causation_id: envelope.causation_id(),
            ordering_key: envelope.ordering_key(),
            origin: envelope.origin(),
            attempt: envelope.attempt(),
            first_seen: envelope.first_seen().map(timestamp),
            error: self.reason,
            failed_at: self.failed_at.map(timestamp),
            claim: envelope.claim(),
            reply_to: envelope.reply_to(),
            route: envelope.route().map(|route| {
                json!({ "steps": route.steps, "position": route.position, "run_id": route.run_id })
            }),
            replayed: (replayed.count > 0).then(|| {
                json!({
                    "from": replayed.from,
                    "at": replayed.at.map(timestamp),
                    "count": replayed.count,
                })
            }),
            headers: headers(envelope.headers()),
            properties: properties(self.properties).map(|(name, value)| (name.to_owned(), value)).collect(),
            queue: self.queue,
            exchange: self.exchange,
            routing_key: self.routing_key, original_exchange: self.original_exchange, original_routing_key: self.original_routing_key,
            redelivered: self.redelivered,
            content_type: self.content_type,
            body: self.body,
            decoded: self.decoded.and_then(|json| serde_json::from_str(json).ok()),
        }
    }

    fn print_block(&self, output: &Output) -> Result {
        let envelope = self.envelope;
        let again = if self.redelivered { ", redelivered" } else { "" };
        let mut block = String::new();
        let mut add = |line: Line| {
            block.push_str(&line.render(output.colours));
            block.push('\n');
        };
        add(Line::new()
            .strong(envelope.id())
            .text(format!("  {} v{}", envelope.message_type(), envelope.version()))
            .faint(format!("  attempt {}{again}", envelope.attempt())));
        let route = envelope.route().map(|route| {
            let at = route.position.saturating_add(1);
            format!("step {at} of {}: {}", route.steps.len(), route.steps.join(", "))
        });
        let replayed = envelope.replayed();
        let replays = (replayed.count > 0).then(|| {
            let from = replayed.from.as_deref().unwrap_or("an unknown queue");
            format!("{}, last from {from}", counted(replayed.count, "time"))
        });
        let exchange =
            if self.original_exchange.is_empty() { "(default)" } else { self.original_exchange };
        let correlation = envelope.correlation_id();
        let first_seen = envelope.first_seen().map(timestamp);
        let fields = [
            ("sent to", Some(format!("{exchange}, key {}", self.original_routing_key))),
            ("origin", envelope.origin().map(str::to_owned)),
            ("first seen", first_seen),
            ("correlation", (correlation != envelope.id()).then(|| correlation.to_owned())),
            ("caused by", envelope.causation_id().map(str::to_owned)),
            ("ordered by", envelope.ordering_key().map(str::to_owned)),
            ("reply to", envelope.reply_to().map(str::to_owned)),
            ("claim", envelope.claim().map(str::to_owned)),
            ("route", route),
            ("replayed", replays),
            ("failed", self.failed_at.map(timestamp)),
            ("reason", self.reason.map(str::to_owned)),
        ];
        for (name, value) in fields {
            if let Some(value) = value {
                add(Line::new().faint(format!("  {name:<width$}", width = INDENT - 2)).text(value));
            }
        }
        let properties = self
            .other_properties()
            .map(|(name, value)| ("property", name.replace('_', "-"), value));
        let headers = envelope
            .headers()
            .iter()
            .map(|(name, value)| ("header", name.clone(), header_value(value)));
        for (kind, name, value) in properties.chain(headers) {
            let value = match value {
                Value::String(text) => text,
                value => value.to_string(),
            };
            add(Line::new()
                .faint(format!("  {kind:<width$}", width = INDENT - 2))
                .text(format!("{name}={value}")));
        }
        add(Line::new()
            .faint(format!("  {:<width$}", "body", width = INDENT - 2))
            .text(self.body.summary()));
        let decoded = self.decoded.map(|json| Body::new(Some(input::JSON), json.as_bytes()));
        let body = decoded.unwrap_or(self.body).within(output.width).shown();
        block.push_str(&escape::lines(&body));
        block.push_str(if body.ends_with('\n') { "\n" } else { "\n\n" });
        // One system call instead of one for each line.
        output.write(block.as_bytes(), false)
    }

    /// The properties that the block does not already show or imply.
    fn other_properties(&self) -> impl Iterator<Item = (&'static str, Value)> {
        properties(self.properties).filter(|(name, value)| match *name {
            "content_type" => false,
            "delivery_mode" => *value != 2,
            "message_id" => *value != self.envelope.id(),
            "correlation_id" => *value != self.envelope.correlation_id(),
            "reply_to" => value.as_str() != self.envelope.reply_to(),
            _ => true,
        })
    }
}

/// The AMQP properties that are set. `expiration` is in milliseconds and `timestamp` in seconds.
fn properties(of: &Properties) -> impl Iterator<Item = (&'static str, Value)> + use<> {
    let since_epoch = of.timestamp().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    [
        ("content_type", json!(of.content_type())),
        ("content_encoding", json!(of.content_encoding())),
        ("delivery_mode", json!(of.delivery_mode())),
        ("priority", json!(of.priority())),
        ("correlation_id", json!(of.correlation_id())),
        ("reply_to", json!(of.reply_to())),
        ("expiration", json!(of.expiration().map(|ttl| ttl.as_millis()))),
        ("message_id", json!(of.message_id())),
        ("timestamp", json!(since_epoch.map(|since| since.as_secs()))),
        ("type", json!(of.message_type())),
        ("user_id", json!(of.user_id())),
        ("app_id", json!(of.app_id())),
        ("cluster_id", json!(of.cluster_id())),
    ]
    .into_iter()
    .filter(|(_, value)| !value.is_null())
}

fn headers(headers: &Headers) -> Map<String, Value> {
    headers.iter().map(|(name, value)| (name.clone(), header_value(value))).collect()
}

/// A header's value as JSON. Types that JSON lacks become an object with one key: `$bytes`,
/// `$timestamp` (seconds since 1970) or `$decimal`.
pub(crate) fn header_value(value: &HeaderValue) -> Value {
    match value {
        HeaderValue::Null => Value::Null,
        HeaderValue::Bool(value) => (*value).into(),
        HeaderValue::I8(value) => (*value).into(),
        HeaderValue::U8(value) => (*value).into(),
        HeaderValue::I16(value) => (*value).into(),
        HeaderValue::U16(value) => (*value).into(),
        HeaderValue::I32(value) => (*value).into(),
        HeaderValue::U32(value) => (*value).into(),
        HeaderValue::I64(value) => (*value).into(),
        HeaderValue::F32(value) => float(f64::from(*value)),
        HeaderValue::F64(value) => float(*value),
        HeaderValue::Decimal { .. } => json!({ "$decimal": value.to_decimal_string() }),
        HeaderValue::Text(text) => text.as_str().into(),
        HeaderValue::OpaqueText(bytes) | HeaderValue::Bytes(bytes) => {
            json!({ "$bytes": BASE64_STANDARD.encode(bytes) })
        }
        HeaderValue::Timestamp(seconds) => json!({ "$timestamp": seconds }),
        HeaderValue::List(values) => values.iter().map(header_value).collect(),
        HeaderValue::Table(table) => headers(table).into(),
    }
}

/// JSON has no infinity or NaN, so those become strings.
fn float(value: f64) -> Value {
    serde_json::Number::from_f64(value).map_or_else(|| value.to_string().into(), Value::Number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_header_type_has_json_form() {
        for (value, shown) in [
            (HeaderValue::Null, json!(null)),
            (HeaderValue::I64(-5), json!(-5)),
            (HeaderValue::F64(f64::NAN), json!("NaN")),
            (HeaderValue::Decimal { scale: 2, value: 5 }, json!({ "$decimal": "0.05" })),
            (HeaderValue::Decimal { scale: 0, value: 12 }, json!({ "$decimal": "12" })),
            (HeaderValue::decimal(-5, 2), json!({ "$decimal": "-0.05" })),
            (HeaderValue::decimal(i32::MIN, 0), json!({ "$decimal": "-2147483648" })),
            (HeaderValue::Timestamp(60), json!({ "$timestamp": 60 })),
            (HeaderValue::Bytes(Bytes::from_static(b"\xff\x00")), json!({ "$bytes": "/wA=" })),
            (HeaderValue::List(vec![true.into(), "a".into()]), json!([true, "a"])),
        ] {
            assert_eq!(header_value(&value), shown);
        }
    }
}
