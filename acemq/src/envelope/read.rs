//! Parsing an envelope from any client's headers.

use std::time::SystemTime;

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{
    CLAIM, ERROR, Envelope, HeaderTable, HeaderValue, Headers, ImpliedTypes, KnownHeader,
    ORDERING_KEY, ORIGINAL_EXCHANGE, ORIGINAL_ROUTING_KEY, PROPERTY_PREFIX, REPLAY_COUNT,
    REPLAYED_AT, REPLAYED_FROM, REPLY_TO, RESERVED_PREFIX, ROUTE, ROUTE_ID, ROUTE_POSITION,
    Replayed, Route, SCHEDULED_TYPE, Scalar, escaped, mark_generated,
};
use crate::util::{SmallString, clock::from_epoch_millis};

/// The delivery's properties and routing, which supply the envelope's defaults.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadContext<'a> {
    pub(crate) message_id: Option<&'a str>,
    pub(crate) correlation_id: Option<&'a str>,
    pub(crate) message_type: Option<&'a str>,
    pub(crate) timestamp: Option<u64>,
    pub(crate) reply_to: Option<&'a str>,
    pub(crate) exchange: &'a str,
    pub(crate) routing_key: &'a str,
}

/// Reads an envelope from any publisher's message. Never fails: a missing or malformed field gets
/// its default.
pub(crate) fn read(table: &HeaderTable, context: ReadContext<'_>) -> Envelope {
    let id = table
        .text(KnownHeader::Id)
        .or_else(|| context.message_id.filter(|id| !id.is_empty()).map(Into::into));
    let is_generated = id.is_none();
    let id = id.unwrap_or_else(SmallString::random_id);
    let (message_type, implied_types) = message_type(table.text(KnownHeader::Type), &context);
    let headers = table.others();
    let route = route(headers);
    let mut envelope = Envelope {
        correlation_id: table
            .text(KnownHeader::Correlation)
            .or_else(|| context.correlation_id.filter(|id| !id.is_empty()).map(Into::into))
            .unwrap_or_else(|| id.clone()),
        id,
        message_type,
        implied_types,
        version: counter(table.integer(KnownHeader::Version)),
        causation_id: table.text(KnownHeader::Causation),
        origin: table.text(KnownHeader::Origin),
        attempt: counter(table.integer(KnownHeader::Attempt)),
        first_seen: table
            .integer(KnownHeader::FirstSeen)
            .or_else(|| timestamp_millis(context.timestamp?))
            .and_then(from_epoch_millis),
        error: text(headers, ERROR),
        claim: text(headers, CLAIM),
        ordering_key: text(headers, ORDERING_KEY),
        reply_to: text(headers, REPLY_TO)
            .or_else(|| context.reply_to.filter(|to| !to.is_empty()).map(str::to_owned)),
        replayed: Replayed {
            from: text(headers, REPLAYED_FROM),
            at: replayed_at(headers),
            count: integer(headers, REPLAY_COUNT).and_then(|n| n.try_into().ok()).unwrap_or(0),
        },
        headers: headers
            .iter()
            .filter(|(name, _)| !name.starts_with(RESERVED_PREFIX))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect(),
        unknown: headers
            .iter()
            .filter(|(name, _)| match name.as_str() {
                // Copies keep a malformed route for diagnosis.
                ROUTE | ROUTE_POSITION | ROUTE_ID => route.is_none(),
                // An older relay publishes these. In a new record, they would take effect.
                name if name.starts_with(PROPERTY_PREFIX) => false,
                name => name.starts_with(RESERVED_PREFIX) && !is_known(name),
            })
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect(),
        route,
    };
    if is_generated {
        mark_generated(&mut envelope.unknown, &envelope.id);
    }
    envelope
}

/// The `type` property replaces the routing key only where that is empty or just a queue name,
/// because handlers may dispatch on a routing key. A scheduler's placeholder ranks like that property.
fn message_type(
    mut header: Option<SmallString>,
    context: &ReadContext<'_>,
) -> (SmallString, Option<Box<ImpliedTypes>>) {
    let key = if context.routing_key.is_empty() { "message" } else { context.routing_key };
    let placeholder = header.take_if(|header| &**header == SCHEDULED_TYPE);
    match context.message_type.filter(|property| !property.is_empty()).or(placeholder.as_deref()) {
        // A header that repeats the routing key is the default, which copies write too.
        Some(property) if header.as_ref().is_none_or(|header| header == key) => {
            let is_meaningful = !context.exchange.is_empty() && !context.routing_key.is_empty();
            let implied = ImpliedTypes { routing_key: key.into(), property: property.into() };
            (if is_meaningful { key } else { property }.into(), Some(Box::new(implied)))
        }
        _ => (header.unwrap_or_else(|| key.into()), None),
    }
}

/// AMQP's timestamp is in seconds, but JavaScript clients often send `Date.now()`. Zero means unset
/// in several clients.
fn timestamp_millis(timestamp: u64) -> Option<i64> {
    let timestamp = i64::try_from(timestamp).ok()?;
    match timestamp {
        // Up to the year 5138 in either unit.
        1..100_000_000_000 => Some(timestamp * 1_000),
        100_000_000_000..100_000_000_000_000 => Some(timestamp),
        _ => None,
    }
}

impl HeaderTable {
    /// As [`text`].
    pub(crate) fn text(&self, known: KnownHeader) -> Option<SmallString> {
        match self.scalar(known) {
            Some(Scalar::Text(text)) => (!text.is_empty()).then(|| text.clone()),
            Some(_) => text(self, known.name()).map(Into::into),
            None => text(self.others(), known.name()).map(Into::into),
        }
    }

    /// As [`integer`].
    fn integer(&self, known: KnownHeader) -> Option<i64> {
        match self.scalar(known) {
            Some(Scalar::I32(number)) => Some((*number).into()),
            Some(Scalar::I64(number)) => Some(*number),
            Some(Scalar::Text(text)) => text.trim().parse().ok(),
            None => integer(self.others(), known.name()),
        }
    }
}

fn is_known(name: &str) -> bool {
    KnownHeader::named(name.as_bytes()).is_some()
        || [ERROR, CLAIM, ORDERING_KEY, ORIGINAL_EXCHANGE, ORIGINAL_ROUTING_KEY].contains(&name)
}

/// Reads a string, bytes or any scalar as text. An empty value counts as absent.
pub(crate) fn text(headers: &Headers, name: &str) -> Option<String> {
    let text = match headers.get(name)? {
        HeaderValue::Text(text) => text.clone(),
        HeaderValue::Bytes(bytes) | HeaderValue::OpaqueText(bytes) => escaped(bytes).into_owned(),
        HeaderValue::Bool(value) => value.to_string(),
        HeaderValue::F32(value) => value.to_string(),
        HeaderValue::F64(value) => value.to_string(),
        HeaderValue::Timestamp(seconds) => seconds.to_string(),
        decimal @ HeaderValue::Decimal { .. } => decimal.to_decimal_string()?,
        HeaderValue::Null | HeaderValue::List(_) | HeaderValue::Table(_) => return None,
        integer => integer.as_i64()?.to_string(),
    };
    Some(text).filter(|text| !text.is_empty())
}

/// Reads an integer of any width, or its text form. Other values count as absent.
pub(crate) fn integer(headers: &Headers, name: &str) -> Option<i64> {
    match headers.get(name)? {
        HeaderValue::Text(text) => text.trim().parse().ok(),
        HeaderValue::Bytes(bytes) | HeaderValue::OpaqueText(bytes) => {
            std::str::from_utf8(bytes).ok()?.trim().parse().ok()
        }
        value => value.as_i64(),
    }
}

/// The broker's records of dead-lettering a message, newest first.
pub(crate) fn deaths(headers: &Headers) -> impl Iterator<Item = &Headers> {
    let deaths = match headers.get("x-death") {
        Some(HeaderValue::List(deaths)) => &deaths[..],
        _ => &[],
    };
    deaths.iter().filter_map(|death| match death {
        HeaderValue::Table(death) => Some(death),
        _ => None,
    })
}

/// Reads a counter that starts at 1. A missing or out-of-range value counts as 1.
fn counter(written: Option<i64>) -> u32 {
    written.and_then(|n| u32::try_from(n).ok()).filter(|n| *n >= 1).unwrap_or(1)
}

/// Returns `None` if the route is blank or the position is malformed. A single unnamed step would
/// end the run early, and defaulting to position 0 would repeat completed steps.
fn route(headers: &Headers) -> Option<Route> {
    let names = text(headers, ROUTE).filter(|names| !names.trim().is_empty())?;
    let steps = names.split(',').map(|name| name.trim().to_owned()).collect();
    let position = match headers.get(ROUTE_POSITION) {
        Some(_) => integer(headers, ROUTE_POSITION)?.try_into().ok()?,
        None => 0,
    };
    Some(Route { steps, position, run_id: text(headers, ROUTE_ID).unwrap_or_default() })
}

/// Reads the replay time: RFC 3339, or epoch milliseconds from older libraries.
fn replayed_at(headers: &Headers) -> Option<SystemTime> {
    if let Some(millis) = integer(headers, REPLAYED_AT) {
        return from_epoch_millis(millis);
    }
    OffsetDateTime::parse(text(headers, REPLAYED_AT)?.trim(), &Rfc3339).ok().map(SystemTime::from)
}
