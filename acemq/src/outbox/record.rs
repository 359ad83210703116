//! Outbox records.

use std::{
    fmt,
    sync::atomic::{AtomicI64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;

use super::{
    due::Due,
    json,
    properties::{self, MAX_SHORT},
};
use crate::{
    envelope::{self, Envelope, HeaderValue, Headers},
    error::{Error, ErrorKind, Result},
    telemetry::{MessageSpan, end_trace},
    transport::{Outgoing, Properties},
    util::clock::epoch_millis,
};

/// The width of the id column, in bytes.
pub(crate) const MAX_ID: usize = 64;
/// Stores `allow_unroutable` among the headers, because the table has no column for it. A relay
/// that does not know it publishes it, and consumers ignore it as a reserved header.
const ALLOW_UNROUTABLE: &str = "x-acemq-allow-unroutable";
/// Stores the name of a timer in the same way.
const TIMER: &str = "x-acemq-timer";

/// An encoded message with its destination and headers, ready to add to an outbox.
///
/// Create one with [`Publisher::record`](crate::Publisher::record), or without a connection with
/// [`OutboxRecord::new`]. It cannot have a reply address. Headers are stored as JSON, so
/// your integer and floating-point headers are published as 64-bit values.
///
/// Equality ignores [`created_at`](Self::created_at) and [`due`](Self::due), so a record equals its
/// stored copy.
///
/// Creating a record publishes nothing, so the compiler warns about an unused one:
///
/// ```compile_fail
/// #[deny(unused_must_use)]
/// async fn forget(orders: acemq::Publisher<u32>) -> acemq::Result<()> {
///     orders.record(&17).await?;
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a record is published only if you add it to an outbox"]
pub struct OutboxRecord {
    id: String,
    exchange: String,
    routing_key: String,
    content_type: String,
    headers: Headers,
    body: Bytes,
    created_at: SystemTime,
    has_explicit_time: bool,
    due: Option<Due>,
}

impl PartialEq for OutboxRecord {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
            && self.exchange == other.exchange
            && self.routing_key == other.routing_key
            && self.content_type == other.content_type
            && self.headers == other.headers
            && self.body == other.body
    }
}

/// A row of the outbox table, for [`OutboxRecord::from_stored`].
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "the columns of the shared table")]
pub struct StoredRecord {
    /// `id`: the message id.
    pub id: String,
    /// `exchange_name`.
    pub exchange_name: String,
    /// `routing_key`.
    pub routing_key: String,
    /// `body`, decoded if `body_encoding` is base64.
    pub body: Vec<u8>,
    /// `content_type`.
    pub content_type: String,
    /// `headers`: a JSON object.
    pub headers: String,
    /// `created_at`.
    pub created_at: SystemTime,
}

impl OutboxRecord {
    /// Creates a record from an encoded body. The envelope should have an origin and a first-seen
    /// time; [`Publisher::record`](crate::Publisher::record) sets both.
    ///
    /// With the `opentelemetry` feature, the record carries the current trace context.
    ///
    /// ```
    /// use acemq::{Envelope, OutboxRecord};
    ///
    /// let envelope = Envelope::new("order.placed");
    /// let record =
    ///     OutboxRecord::new("orders", "order.placed", "application/json", "{}", &envelope)?;
    /// assert_eq!(record.id(), envelope.id());
    /// # Ok::<(), acemq::Error>(())
    /// ```
    ///
    /// # Errors
    /// - [`ErrorKind::TooLarge`] if the id exceeds 64 bytes or a name exceeds 255.
    /// - [`ErrorKind::Encode`] for an empty id, U+0000 in a name, a reply-to address, or a header
    ///   that JSON cannot represent (bytes, timestamps, decimals, non-finite numbers).
    pub fn new(
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
        content_type: impl Into<String>,
        body: impl Into<Bytes>,
        envelope: &Envelope,
    ) -> Result<Self> {
        let mut record = Self {
            id: envelope.id().to_owned(),
            exchange: exchange.into(),
            routing_key: routing_key.into(),
            content_type: content_type.into(),
            headers: envelope::write(envelope).into(),
            body: body.into(),
            created_at: next_created_at(),
            has_explicit_time: false,
            due: None,
        };
        if record.id.is_empty() {
            return Err(Error::new(
                ErrorKind::Encode,
                "cannot create an outbox record: the message id is empty; leave it unset or give \
                 one",
            ));
        }
        if envelope.reply_to().is_some() {
            return Err(Error::new(
                ErrorKind::Encode,
                format!(
                    "cannot create outbox record {}: the outbox cannot store a reply address; \
                     publish requests directly",
                    record.id
                ),
            ));
        }
        let limits = [
            ("message id", &record.id, MAX_ID),
            ("exchange", &record.exchange, MAX_SHORT),
            ("routing key", &record.routing_key, MAX_SHORT),
            ("content type", &record.content_type, MAX_SHORT),
        ];
        for (field, value, limit) in limits {
            if value.len() > limit {
                return Err(Error::new(
                    ErrorKind::TooLarge,
                    format!(
                        "cannot create outbox record {}: the {field} is {} bytes, over the limit \
                         of {limit}",
                        record.id,
                        value.len()
                    ),
                )
                .with_message_id(&record.id));
            }
            if value.contains('\0') {
                return Err(Error::new(
                    ErrorKind::Encode,
                    format!(
                        "cannot create outbox record {:?}: the {field} contains U+0000, which SQL \
                         text cannot store",
                        record.id
                    ),
                ));
            }
        }
        json::check(&record.headers).map_err(|error| error.with_message_id(&record.id))?;
        MessageSpan::create((&record.exchange, &record.routing_key), envelope, &mut record.headers);
        Ok(record)
    }

    /// Reads a record from an outbox row, including one written by another AceMQ library. Adding
    /// the result to an outbox keeps its `created_at`.
    ///
    /// # Errors
    /// [`ErrorKind::Decode`] if the headers are not a JSON object.
    pub fn from_stored(stored: StoredRecord) -> Result<Self> {
        let headers = json::parse(&stored.headers).map_err(|error| {
            Error::new(
                ErrorKind::Decode,
                format!("cannot read the headers of outbox record {}: {error}", stored.id),
            )
            .with_message_id(&stored.id)
        })?;
        Ok(Self {
            id: stored.id,
            exchange: stored.exchange_name,
            routing_key: stored.routing_key,
            content_type: stored.content_type,
            headers,
            body: stored.body.into(),
            created_at: stored.created_at,
            has_explicit_time: true,
            due: None,
        })
    }

    /// Delays the record, like [`MakeRecord::after`](crate::publish::MakeRecord::after).
    pub fn after(self, delay: Duration) -> Self {
        self.delayed(Due::After(delay), SystemTime::now())
    }

    /// Delays the record, like [`MakeRecord::at`](crate::publish::MakeRecord::at).
    pub fn at(self, time: impl Into<SystemTime>) -> Self {
        self.delayed(Due::At(time.into()), SystemTime::now())
    }

    /// When the record may be published, if it is delayed. A custom store must not let a relay claim
    /// it earlier, and should use that time as its `created_at`.
    #[must_use]
    pub fn due(&self) -> Option<Due> {
        self.due
    }

    /// The key by which [`RelayOrder::PerOrderingKey`](super::RelayOrder::PerOrderingKey) orders the
    /// record.
    #[must_use]
    pub fn ordering_key(&self) -> Option<&str> {
        self.headers.get(envelope::ORDERING_KEY).and_then(HeaderValue::as_str)
    }

    /// The timer's name, for a record that an outbox's `set_timer` has stored.
    #[must_use]
    pub fn timer_name(&self) -> Option<&str> {
        self.headers.get(TIMER).and_then(HeaderValue::as_str)
    }

    /// The row's id, which is the message id and `x-acemq-id`.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The target exchange; empty for the default exchange.
    #[must_use]
    pub fn exchange(&self) -> &str {
        &self.exchange
    }

    /// The routing key.
    #[must_use]
    pub fn routing_key(&self) -> &str {
        &self.routing_key
    }

    /// The content type of the body.
    #[must_use]
    pub fn content_type(&self) -> &str {
        &self.content_type
    }

    /// The body, exactly as it is published.
    #[must_use]
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// All headers, the library's and the application's.
    #[must_use]
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    /// The headers as the JSON object stored in the table.
    #[must_use]
    pub fn headers_json(&self) -> String {
        json::render(&self.headers)
    }

    /// The time by which a stored record is ordered.
    ///
    /// For a new record, this is when it was created, and increases by at least a microsecond per
    /// record within a process. The built-in stores replace it with the time of `add`.
    #[must_use]
    pub fn created_at(&self) -> SystemTime {
        self.created_at
    }

    /// The time that a store must keep, for a record from [`from_stored`](Self::from_stored). If it
    /// is `None`, a store should take the time from its own clock when the record is added.
    #[must_use]
    pub fn explicit_time(&self) -> Option<SystemTime> {
        self.has_explicit_time.then_some(self.created_at)
    }

    /// Checks that this record repeats the stored row that has its id, so that a store may ignore
    /// it. The arguments are that row's columns. Bodies and other headers may differ.
    ///
    /// # Errors
    /// [`ErrorKind::Conflict`] if the exchange, routing key or message type differs.
    pub fn check_repeat(
        &self,
        exchange: &str,
        routing_key: &str,
        headers_json: &str,
    ) -> Result<()> {
        let headers = json::parse(headers_json).unwrap_or_default();
        let stored = Identity::new(exchange, routing_key, &headers);
        let added = Identity::new(&self.exchange, &self.routing_key, &self.headers);
        if stored == added {
            return Ok(());
        }
        let text = format!(
            "cannot add record {} ({added}): the outbox already has that id for another message \
             ({stored}); give each message its own id",
            self.id
        );
        Err(Error::new(ErrorKind::Conflict, text)
            .with_message_id(&self.id)
            .with_exchange(&self.exchange)
            .with_routing_key(&self.routing_key))
    }

    /// Fixes the record's time, as a store does when it adds the record.
    pub(super) fn stored_at(self, created_at: SystemTime) -> Self {
        Self { created_at, has_explicit_time: true, due: None, ..self }
    }

    /// The message's age starts when it is due, so that the delay does not count towards
    /// `give_up_after`. So does its trace.
    pub(crate) fn delayed(mut self, due: Due, now: SystemTime) -> Self {
        let due_at = due.time(now);
        self.headers.insert(envelope::FIRST_SEEN.to_owned(), epoch_millis(due_at).into());
        properties::update_timestamp(&mut self.headers, due_at);
        end_trace(&mut self.headers);
        Self { due: Some(due), ..self }
    }

    /// Makes the record a setting of a timer, with its own message id.
    pub(super) fn into_timer(self, name: &str, id: String) -> Self {
        let record = self.with_header(TIMER, name).with_header(envelope::ID, &id);
        Self { id, ..record }
    }

    /// Makes the relay publish the record without the `mandatory` flag.
    pub(crate) fn allow_unroutable(mut self) -> Self {
        self.headers.insert(ALLOW_UNROUTABLE.to_owned(), true.into());
        self
    }

    /// Makes the relay publish the record with the priority, expiration, timestamp, type,
    /// correlation id, app id and cluster id of `properties`.
    pub(crate) fn with_properties(mut self, properties: &Properties) -> Result<Self> {
        properties::store(properties, &mut self.headers)
            .map_err(|error| error.with_message_id(&self.id))?;
        Ok(self)
    }

    /// Sets the correlation id, also in the property, which other clients copy to their replies.
    pub(crate) fn with_correlation_id(mut self, id: &str) -> Self {
        properties::set_correlation_id(&mut self.headers, id);
        self.with_header(envelope::CORRELATION, id)
    }

    /// Inserts or replaces a header.
    pub(crate) fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.insert(name.to_owned(), value.into());
        self
    }

    /// Builds the same message as a direct publish would.
    ///
    /// # Errors
    /// [`ErrorKind::Decode`] if the header of a property is malformed.
    pub(crate) fn into_outgoing(mut self) -> Result<Outgoing> {
        let stored = properties::take(&mut self.headers).map_err(|fault| {
            let text = format!("cannot read outbox record {}: {fault}; correct the row", self.id);
            Error::new(ErrorKind::Decode, text)
                .with_message_id(&self.id)
                .with_exchange(&self.exchange)
                .with_routing_key(&self.routing_key)
        })?;
        self.headers.remove(TIMER);
        let mandatory = self.headers.remove(ALLOW_UNROUTABLE) != Some(HeaderValue::Bool(true));
        Ok(Outgoing {
            exchange: self.exchange.into(),
            routing_key: self.routing_key.into(),
            mandatory,
            is_copy: false,
            properties: Properties {
                content_type: Some(self.content_type.into()),
                delivery_mode: Some(Properties::PERSISTENT),
                message_id: Some(self.id.into()),
                headers: self.headers.into(),
                ..stored
            },
            body: self.body,
        })
    }
}

/// The fields that two records with one id must share to be the same message.
#[derive(PartialEq)]
struct Identity<'a> {
    exchange: &'a str,
    routing_key: &'a str,
    message_type: &'a str,
}

impl<'a> Identity<'a> {
    fn new(exchange: &'a str, routing_key: &'a str, headers: &'a Headers) -> Self {
        // A consumer also falls back to the routing key.
        let message_type = headers.get(envelope::TYPE).and_then(HeaderValue::as_str);
        Self { exchange, routing_key, message_type: message_type.unwrap_or(routing_key) }
    }
}

impl fmt::Display for Identity<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { exchange, routing_key, message_type } = self;
        write!(f, "exchange {exchange:?}, routing key {routing_key:?}, type {message_type:?}")
    }
}

/// The current time in whole microseconds, as databases store it. Strictly increasing.
pub(crate) fn next_created_at() -> SystemTime {
    // Process-wide, because two publishers may add records to one transaction.
    static LAST: AtomicI64 = AtomicI64::new(0);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| i64::try_from(since.as_micros()).unwrap_or(i64::MAX - 1));
    let previous = LAST
        .try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(now.max(last + 1)))
        .unwrap_or_default();
    let micros = now.max(previous + 1);
    UNIX_EPOCH + Duration::from_micros(micros.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_at_is_strictly_increasing() {
        let times: Vec<SystemTime> = (0..1_000).map(|_| next_created_at()).collect();
        assert!(
            times.windows(2).all(|pair| {
                pair[1].duration_since(pair[0]).unwrap() >= Duration::from_micros(1)
            })
        );
    }

    #[test]
    fn oversized_id_error_gives_both_lengths() {
        let envelope = Envelope { id: "i".repeat(65).into(), ..Envelope::new("t") };
        let error = OutboxRecord::new("x", "k", "text/plain", "", &envelope).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TooLarge);
        assert!(error.to_string().contains("65") && error.to_string().contains("64"), "{error}");
    }
}
