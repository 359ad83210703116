//! Parsing scheduling headers, and building the copies that wait or are delivered.

use std::time::SystemTime;

use crate::{
    envelope::{self, HeaderValue, Headers, KnownHeader, SCHEDULED_TYPE, TYPE},
    handler::{Received, priority},
    topology::classic_fallback,
    transport::Outgoing,
    util::SmallString,
};

use super::delay_queues::{DelayQueue, EXCHANGE};

/// The prefix of the scheduling headers.
pub(super) const PREFIX: &str = "x-schedule-";

const TO_EXCHANGE: &str = "x-schedule-exchange";
const TO_ROUTING_KEY: &str = "x-schedule-routing-key";
const DUE_AT: &str = "x-schedule-due-at";
const CONTENT_TYPE: &str = "x-schedule-content-type";
/// The message type after delivery. The other AceMQ libraries do not write it.
const MESSAGE_TYPE: &str = "x-schedule-type";

/// The content type while a message is delayed.
const WAITING_CONTENT_TYPE: &str = "application/octet-stream";
/// The content type after delivery if the header is missing.
const DEFAULT_CONTENT_TYPE: &str = "application/json";

/// The last millisecond of the year 9999. Other AceMQ libraries would discard a later message.
pub(super) const LATEST: i64 = 253_402_300_799_999;

/// The length limit of an AMQP short string, in bytes.
const MAX_NAME: usize = 255;

/// The destination and due time of a scheduled message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scheduled<'a> {
    pub(super) exchange: &'a str,
    pub(super) routing_key: &'a str,
    /// Unix milliseconds.
    pub(super) due: i64,
    content_type: &'a str,
    message_type: Option<&'a str>,
}

impl<'a> Scheduled<'a> {
    /// Parses and validates the scheduling headers. The error is the dead-letter reason.
    pub(super) fn read(headers: &'a Headers) -> Result<Self, String> {
        let exchange = name(headers, TO_EXCHANGE)?.ok_or_else(|| missing(TO_EXCHANGE))?;
        // The broker may strip control characters, so the exchange check and the publish would name
        // different exchanges.
        if exchange.contains(char::is_control) {
            return Err(format!("its header {TO_EXCHANGE} holds control characters"));
        }
        let routing_key = name(headers, TO_ROUTING_KEY)?.ok_or_else(|| missing(TO_ROUTING_KEY))?;
        if !headers.contains_key(DUE_AT) {
            return Err(missing(DUE_AT));
        }
        let due = envelope::integer(headers, DUE_AT)
            .ok_or_else(|| format!("its header {DUE_AT} is not a number of milliseconds"))?;
        if due > LATEST {
            return Err(format!(
                "its header {DUE_AT} is {due}, which is after the year 9999; expected \
                 milliseconds since 1970"
            ));
        }
        let content_type =
            name(headers, CONTENT_TYPE)?.filter(|content_type| !content_type.is_empty());
        Ok(Self {
            exchange,
            routing_key,
            due,
            content_type: content_type.unwrap_or(DEFAULT_CONTENT_TYPE),
            message_type: headers.get(MESSAGE_TYPE).and_then(text).filter(|text| !text.is_empty()),
        })
    }

    /// The message for its destination, with its original envelope. Its age starts now, so that the
    /// delay does not count towards `give_up_after`.
    pub(super) fn delivery(&self, received: &Received, now: SystemTime) -> Outgoing {
        let mut envelope = received.envelope.clone();
        envelope.headers.retain(|name, _| !is_scheduling_header(name));
        envelope.message_type = self
            .message_type
            .map(Into::into)
            .or_else(|| received.properties.headers.text(KnownHeader::Type))
            .unwrap_or_else(|| SCHEDULED_TYPE.into());
        envelope.first_seen = Some(now);
        // It may have been replayed from a dead-letter queue.
        (envelope.attempt, envelope.error) = (1, None);
        let id = envelope.id.clone();
        let target = (self.exchange.into(), self.routing_key.into());
        let headers = envelope::into_headers(envelope);
        let content_type = self.content_type.into();
        let delivery = Outgoing::new(target, id, content_type, headers, received.body.clone());
        carry_over(received, delivery)
    }
}

/// A copy for the next delay queue.
pub(super) fn waiting_copy(received: &Received, delay_queue: &DelayQueue) -> Outgoing {
    let arrived = &received.properties;
    let id = received.envelope.id.clone();
    let headers = arrived.headers.clone();
    let copy = Outgoing::new(to(delay_queue), id, "".into(), headers, received.body.clone());
    let mut copy = carry_over(received, copy);
    copy.properties.content_type.clone_from(&arrived.content_type);
    if classic_fallback(delay_queue.name).is_some() {
        priority::suspend(&mut copy.properties);
    }
    copy
}

/// Moves the destination into headers and addresses the message to a delay queue.
pub(super) fn postpone(message: &mut Outgoing, due: i64, delay_queue: &DelayQueue) {
    let (exchange, routing_key) = to(delay_queue);
    let exchange = std::mem::replace(&mut message.exchange, exchange);
    let routing_key = std::mem::replace(&mut message.routing_key, routing_key);
    let properties = &mut message.properties;
    let content_type = properties.content_type.replace(WAITING_CONTENT_TYPE.into());
    let headers = &mut *properties.headers;
    let message_type = headers.insert(TYPE.to_owned(), SCHEDULED_TYPE.into());
    let texts = [
        (TO_EXCHANGE, Some(exchange.as_str().into())),
        (TO_ROUTING_KEY, Some(routing_key.as_str().into())),
        (DUE_AT, Some(due.into())),
        (CONTENT_TYPE, content_type.as_deref().map(HeaderValue::from)),
        (MESSAGE_TYPE, message_type),
    ];
    for (name, value) in texts {
        headers.extend(value.map(|value| (name.to_owned(), value)));
    }
}

fn to(delay_queue: &DelayQueue) -> (SmallString, SmallString) {
    (EXCHANGE.into(), delay_queue.name.into())
}

/// Copies the properties that belong to an unchanged body.
fn carry_over(received: &Received, mut message: Outgoing) -> Outgoing {
    received.carry_over(&mut message);
    message.properties.content_encoding.clone_from(&received.properties.content_encoding);
    Outgoing { is_copy: true, ..message }
}

fn is_scheduling_header(name: &str) -> bool {
    [TO_EXCHANGE, TO_ROUTING_KEY, DUE_AT, CONTENT_TYPE, MESSAGE_TYPE].contains(&name)
}

fn missing(header: &str) -> String {
    format!("it has no header {header}")
}

/// Reads a header that must fit an AMQP short string.
fn name<'a>(headers: &'a Headers, header: &str) -> Result<Option<&'a str>, String> {
    let Some(value) = headers.get(header) else { return Ok(None) };
    let Some(text) = text(value) else { return Err(format!("its header {header} is not text")) };
    if text.len() > MAX_NAME {
        let bytes = text.len();
        return Err(format!("its header {header} has {bytes} bytes; the maximum is {MAX_NAME}"));
    }
    Ok(Some(text))
}

/// Text, which some clients write as bytes.
fn text(value: &HeaderValue) -> Option<&str> {
    match value {
        HeaderValue::Text(text) => Some(text),
        HeaderValue::Bytes(bytes) | HeaderValue::OpaqueText(bytes) => {
            std::str::from_utf8(bytes).ok()
        }
        _ => None,
    }
}
