//! A message read by a peek or replay.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use serde::de::IgnoredAny;

use crate::{
    codec::{Decode, Json, is_textual},
    envelope::{self, Envelope, HeaderValue, Headers, deaths},
    handler::Destination,
    topology::{holds_failures, names::delay_of},
    transport::{Delivery, Properties},
    util::clock::from_epoch_millis,
};

const SPRING_REASON: &str = "x-exception-message";

/// A message returned by a [`Peek`](super::Peek) or passed to a replay
/// [filter](super::ReplayBuilder::filter).
///
/// It serializes with its body, properties and typed headers, in the format of `acemq dlq export`.
/// [`Client::import`](crate::Client::import) publishes it again.
#[derive(Clone)]
pub struct QueuedMessage {
    queue: Arc<str>,
    position: u64,
    envelope: Envelope,
    pub(super) delivery: Delivery,
}

/// A body classified for display. Returned by [`QueuedMessage::view`].
///
/// Text may contain control characters, so escape it for a terminal or web page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BodyView<'a> {
    /// Valid JSON, with a JSON content type or none.
    Json(&'a str),
    /// Text with a textual content type, such as XML or YAML, or malformed JSON.
    Text(&'a str),
    /// Anything else.
    Bytes(&'a [u8]),
}

impl QueuedMessage {
    pub(super) fn new(queue: Arc<str>, position: u64, delivery: Delivery) -> Self {
        let last = Destination { exchange: &delivery.exchange, routing_key: &delivery.routing_key };
        let original = Destination::of_queued(&delivery, &queue).unwrap_or(last);
        let envelope = delivery.properties.envelope(original.exchange, original.routing_key);
        Self { queue, position, envelope, delivery }
    }

    /// The source queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        &self.queue
    }

    /// The position among the messages read, starting at 1.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The message's metadata.
    #[must_use]
    pub fn envelope(&self) -> &Envelope {
        &self.envelope
    }

    /// The message id. If there is none, each read generates a new one.
    #[must_use]
    pub fn id(&self) -> &str {
        self.envelope.id()
    }

    /// Whether the message has its own, stable id.
    #[must_use]
    pub fn has_id(&self) -> bool {
        self.delivery.properties.has_id()
    }

    /// The first publish time, from the envelope or `timestamp` property, or else the time the
    /// broker dead-lettered the message. `None` if unknown.
    #[must_use]
    pub fn timestamp(&self) -> Option<SystemTime> {
        let properties = &self.delivery.properties;
        self.envelope.first_seen().or_else(|| match properties.timestamp {
            Some(seconds) => UNIX_EPOCH.checked_add(Duration::from_secs(seconds)),
            None => self.died_at(),
        })
    }

    /// When the message was last dead-lettered or parked, by the clock of the consumer or, to the
    /// second, of the broker. In a delay queue, when it last failed.
    ///
    /// `None` if neither recorded it. The other AceMQ libraries and older versions of acemq do not.
    #[must_use]
    pub fn failed_at(&self) -> Option<SystemTime> {
        let recorded = self.recorded_failure();
        if self.is_waiting() {
            // The broker's record is about the end of an earlier wait.
            return recorded;
        }
        let latest = recorded.max(self.died_at())?;
        // A client that does not know the header forwards it, so it may predate a replay.
        Some(self.envelope.replayed().at.map_or(latest, |replayed| replayed.max(latest)))
    }

    /// When a message in a delay queue is due, for the CLI. `None` if its consumer did not record it.
    #[doc(hidden)]
    #[must_use]
    pub fn retry_at(&self) -> Option<SystemTime> {
        let millis = self.retry_header(envelope::RETRY_AT)?.as_i64()?;
        from_epoch_millis(millis).filter(|_| self.is_waiting())
    }

    fn is_waiting(&self) -> bool {
        delay_of(&self.queue).is_some()
    }

    /// The time of failure that a consumer has recorded. Other libraries copy it from an earlier retry,
    /// beside headers that acemq's own copy would not have.
    fn recorded_failure(&self) -> Option<SystemTime> {
        let headers = self.raw_headers();
        let is_inherited = match self.is_waiting() {
            true => deaths(headers).next().is_some(),
            false => self.envelope.error().is_some() && headers.contains_key(envelope::RETRY_AT),
        };
        from_epoch_millis(
            envelope::integer(headers, envelope::FAILED_AT).filter(|_| !is_inherited)?,
        )
    }

    /// Without the time of failure, such a header is left from an earlier wait.
    fn retry_header(&self, name: &str) -> Option<&HeaderValue> {
        self.recorded_failure().and_then(|_| self.raw_headers().get(name))
    }

    /// The broker's last record, unless it is only the end of a wait before a consumer gave up.
    fn last_death(&self) -> Option<&Headers> {
        let death = deaths(self.raw_headers()).next()?;
        let is_delay =
            death.get("queue").and_then(HeaderValue::as_str).and_then(delay_of).is_some();
        (!is_delay || self.envelope.error().is_none()).then_some(death)
    }

    fn died_at(&self) -> Option<SystemTime> {
        match self.last_death()?.get("time")? {
            HeaderValue::Timestamp(seconds) => {
                UNIX_EPOCH.checked_add(Duration::from_secs(*seconds))
            }
            _ => None,
        }
    }

    /// All headers, including the reserved ones that [`Envelope::headers`] leaves out.
    #[must_use]
    pub fn raw_headers(&self) -> &Headers {
        &self.delivery.properties.headers
    }

    /// The queue from which the broker last dead-lettered the message; `None` if a consumer did.
    #[must_use]
    pub fn dead_lettered_from(&self) -> Option<&str> {
        self.last_death()?.get("queue")?.as_str()
    }

    /// The queue to which [`Client::replay(queue)`](crate::Client::replay) returns this message.
    ///
    /// That is `queue`, unless the broker dead-lettered the message only from other queues, as
    /// happens when several share a dead-letter queue. It is then the last of those.
    #[must_use]
    pub fn replay_target<'a>(&'a self, queue: &'a str) -> &'a str {
        let sources = || {
            let deaths = deaths(&self.delivery.properties.headers).filter(|death| {
                // A message that a consumer gave up on has expired only in delay queues.
                let reason = death.get("reason").and_then(HeaderValue::as_str);
                self.envelope.error().is_none() || reason != Some("expired")
            });
            let names = deaths.filter_map(|death| death.get("queue")?.as_str());
            names.filter(|name| !name.is_empty() && *name != self.queue() && !holds_failures(name))
        };
        sources().find(|name| *name == queue).or_else(|| sources().next()).unwrap_or(queue)
    }

    /// The failure reason recorded by an AceMQ or Spring AMQP consumer, or else the broker's:
    /// `rejected`, `expired`, `maxlen` or `delivery_limit`. In a delay queue, the error of its last
    /// attempt.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        let last_error = || self.retry_header(envelope::RETRY_REASON)?.as_str();
        if self.is_waiting() {
            return last_error();
        }
        self.envelope
            .error()
            .or_else(|| self.raw_headers().get(SPRING_REASON)?.as_str())
            .or_else(|| self.last_death()?.get("reason")?.as_str())
            .or_else(last_error)
    }

    /// The exchange it was last published to; empty for the default exchange.
    #[must_use]
    pub fn exchange(&self) -> &str {
        &self.delivery.exchange
    }

    /// The most recent routing key. For a dead-lettered or parked message, this queue's name.
    #[must_use]
    pub fn routing_key(&self) -> &str {
        &self.delivery.routing_key
    }

    /// The exchange that the message was published to before any retry or dead-lettering. The same
    /// as [`exchange`](Self::exchange) if the message does not record it.
    #[must_use]
    pub fn original_exchange(&self) -> &str {
        let original = Destination::of_queued(&self.delivery, &self.queue);
        original.map_or(&self.delivery.exchange, |original| original.exchange)
    }

    /// The routing key that the message was published with before any retry or dead-lettering. The
    /// same as [`routing_key`](Self::routing_key) if the message does not record it.
    #[must_use]
    pub fn original_routing_key(&self) -> &str {
        let original = Destination::of_queued(&self.delivery, &self.queue);
        original.map_or(&self.delivery.routing_key, |original| original.routing_key)
    }

    /// Whether the broker has delivered it before, to a consumer or a peek.
    #[must_use]
    pub fn redelivered(&self) -> bool {
        self.delivery.redelivered
    }

    /// The content type set by the publisher.
    #[must_use]
    pub fn content_type(&self) -> Option<&str> {
        // Some clients write an empty one for none.
        self.delivery
            .properties
            .content_type
            .as_deref()
            .filter(|content_type| !content_type.is_empty())
    }

    /// The AMQP basic properties.
    #[must_use]
    pub fn properties(&self) -> &Properties {
        &self.delivery.properties
    }

    /// The raw body.
    #[must_use]
    pub fn body(&self) -> &Bytes {
        &self.delivery.body
    }

    /// Classifies the body by its content type. Mismatched, encrypted, compressed and claim-checked
    /// bodies are returned as bytes.
    #[must_use]
    pub fn view(&self) -> BodyView<'_> {
        BodyView::of(self.content_type(), self.body())
    }
}

impl<'a> BodyView<'a> {
    /// Classifies a body by its content type, falling back to bytes.
    ///
    /// ```
    /// use acemq::replay::BodyView;
    ///
    /// assert_eq!(BodyView::of(Some("application/json"), b"[1]"), BodyView::Json("[1]"));
    /// assert_eq!(BodyView::of(Some("text/plain"), b"[1]"), BodyView::Text("[1]"));
    /// assert_eq!(BodyView::of(Some("image/png"), b"\x89PNG"), BodyView::Bytes(b"\x89PNG"));
    /// ```
    #[must_use]
    pub fn of(content_type: Option<&str>, body: &'a [u8]) -> Self {
        let is_json = Decode::<IgnoredAny>::accepts(&Json, content_type);
        let text = match std::str::from_utf8(body) {
            Ok(text) if is_json || content_type.is_some_and(is_textual) => text,
            _ => return Self::Bytes(body),
        };
        if is_json && serde_json::from_str::<IgnoredAny>(text).is_ok() {
            Self::Json(text)
        } else {
            Self::Text(text)
        }
    }
}

/// Omits the body, which may be large or sensitive.
impl fmt::Debug for QueuedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueuedMessage")
            .field("queue", &self.queue)
            .field("position", &self.position)
            .field("envelope", &self.envelope)
            .field("reason", &self.reason())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn message(content_type: Option<&str>, body: &'static [u8]) -> QueuedMessage {
        let delivery = Delivery {
            tag: 1,
            redelivered: false,
            exchange: "".into(),
            routing_key: "q.dlq".into(),
            properties: Properties {
                content_type: content_type.map(str::to_owned).map(Into::into),
                ..Properties::default()
            }
            .into(),
            body: Bytes::from_static(body),
            arrived: tokio::time::Instant::now(),
        };
        QueuedMessage::new("q.dlq".into(), 1, delivery)
    }

    #[test]
    fn body_view_follows_content_type_when_valid() {
        let cases: [(Option<&str>, &'static [u8], BodyView<'_>); 14] = [
            (Some("application/json"), b"{\"a\":1}", BodyView::Json("{\"a\":1}")),
            (Some("application/vnd.x+json; charset=utf-8"), b"[]", BodyView::Json("[]")),
            (None, b"\"o-1\"", BodyView::Json("\"o-1\"")),
            (Some(""), b"1", BodyView::Json("1")),
            (None, b"not json", BodyView::Text("not json")),
            (Some("application/json"), b"{", BodyView::Text("{")),
            (Some("application/json"), b"\xff", BodyView::Bytes(b"\xff")),
            (Some("text/plain"), "grüße".as_bytes(), BodyView::Text("grüße")),
            (Some("text/plain"), b"\xff", BodyView::Bytes(b"\xff")),
            (Some("application/xml"), b"<a/>", BodyView::Text("<a/>")),
            (Some("application/yaml"), b"a: 1", BodyView::Text("a: 1")),
            (Some("application/octet-stream"), b"abc", BodyView::Bytes(b"abc")),
            (Some("application/vnd.acemq.encrypted"), b"abc", BodyView::Bytes(b"abc")),
            (Some("application/json"), b"", BodyView::Text("")),
        ];
        for (content_type, body, expected) in cases {
            assert_eq!(message(content_type, body).view(), expected, "{content_type:?} {body:?}");
        }
    }

    #[test]
    fn replay_target_ignores_delay_and_dead_letter_queues() {
        for (error, deaths, target) in [
            (None, &[][..], "q"),
            (None, &[("other", "rejected")], "other"),
            (None, &[("other.parked", "maxlen"), ("other", "expired")], "other"),
            (None, &[("q.wait", "expired"), ("q", "rejected")], "q"),
            (Some("timed out"), &[("q.retry.5s", "expired")], "q"),
            (Some("timed out"), &[("other", "delivery_limit")], "other"),
        ] {
            let death = |&(queue, reason): &(&str, &str)| {
                let fields = [("queue", queue), ("reason", reason)];
                Headers::from(fields.map(|(name, value)| (name.to_owned(), value.into()))).into()
            };
            let deaths = HeaderValue::List(deaths.iter().map(death).collect());
            let mut headers = Headers::from([("x-death".to_owned(), deaths)]);
            headers.extend(error.map(|error: &str| (envelope::ERROR.to_owned(), error.into())));
            let mut delivery = message(None, b"").delivery;
            delivery.properties.headers = headers.into();
            assert_eq!(QueuedMessage::new("q.dlq".into(), 1, delivery).replay_target("q"), target);
        }
    }

    #[test]
    fn deeply_nested_json_is_viewed_as_text() {
        let deep: &'static [u8] = vec![b'['; 100_000].leak();
        assert_matches!(message(None, deep).view(), BodyView::Text(_));
    }
}
