//! AMQP basic properties.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::{
    envelope::{self, Envelope, HeaderTable, KnownHeader, ReadContext},
    util::SmallString,
};

/// A received message's AMQP basic properties, as its publisher set them. Returned by
/// [`Message::properties`](crate::Message::properties). The headers are in the [`Envelope`].
///
/// Bytes that are not UTF-8 are percent-escaped. Retries, dead letters and replays are persistent,
/// and have no expiration or user id.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Properties {
    pub(crate) content_type: Option<SmallString>,
    pub(crate) content_encoding: Option<String>,
    pub(crate) headers: HeaderTable,
    pub(crate) delivery_mode: Option<u8>,
    pub(crate) priority: Option<u8>,
    pub(crate) correlation_id: Option<String>,
    /// The bytes of a correlation id that is not UTF-8, since a reply must return it unchanged.
    pub(crate) binary_correlation_id: Option<Box<[u8]>>,
    pub(crate) reply_to: Option<String>,
    /// Milliseconds, as text.
    pub(crate) expiration: Option<String>,
    pub(crate) message_id: Option<SmallString>,
    /// Seconds since the epoch.
    pub(crate) timestamp: Option<u64>,
    pub(crate) message_type: Option<String>,
    pub(crate) user_id: Option<String>,
    pub(crate) app_id: Option<String>,
    pub(crate) cluster_id: Option<String>,
}

impl Properties {
    /// The delivery mode of a message that survives a broker restart.
    pub(crate) const PERSISTENT: u8 = 2;
    pub(crate) const TRANSIENT: u8 = 1;

    /// The MIME type of the body.
    #[must_use]
    pub fn content_type(&self) -> Option<&str> {
        self.content_type.as_deref()
    }

    /// The body's compression or charset, such as `gzip`.
    #[must_use]
    pub fn content_encoding(&self) -> Option<&str> {
        self.content_encoding.as_deref()
    }

    /// 1 for a transient message and 2 for a persistent one.
    #[must_use]
    pub fn delivery_mode(&self) -> Option<u8> {
        self.delivery_mode
    }

    /// The priority, for priority queues.
    #[must_use]
    pub fn priority(&self) -> Option<u8> {
        self.priority
    }

    /// The `correlation-id` property. See also [`Envelope::correlation_id`].
    #[must_use]
    pub fn correlation_id(&self) -> Option<&str> {
        self.correlation_id.as_deref()
    }

    /// The reply address.
    #[must_use]
    pub fn reply_to(&self) -> Option<&str> {
        self.reply_to.as_deref()
    }

    /// The message TTL.
    #[must_use]
    pub fn expiration(&self) -> Option<Duration> {
        self.expiration.as_deref()?.parse().ok().map(Duration::from_millis)
    }

    /// The `message-id` property. See also [`Envelope::id`].
    #[must_use]
    pub fn message_id(&self) -> Option<&str> {
        self.message_id.as_deref()
    }

    /// The `timestamp` property, read as seconds. [`Envelope::first_seen`] also recognises
    /// milliseconds.
    #[must_use]
    pub fn timestamp(&self) -> Option<SystemTime> {
        UNIX_EPOCH.checked_add(Duration::from_secs(self.timestamp?))
    }

    /// The `type` property. See also [`Envelope::message_type`].
    #[must_use]
    pub fn message_type(&self) -> Option<&str> {
        self.message_type.as_deref()
    }

    /// The publisher's user name, verified by RabbitMQ.
    #[must_use]
    pub fn user_id(&self) -> Option<&str> {
        self.user_id.as_deref()
    }

    /// The name of the publishing application.
    #[must_use]
    pub fn app_id(&self) -> Option<&str> {
        self.app_id.as_deref()
    }

    /// The `cluster-id` property, which AMQP 0-9-1 deprecates.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Reads the envelope of a message that was published to `exchange` with `routing_key`.
    pub(crate) fn envelope(&self, exchange: &str, routing_key: &str) -> Envelope {
        let context = ReadContext {
            message_id: self.message_id(),
            correlation_id: self.correlation_id(),
            message_type: self.message_type(),
            timestamp: self.timestamp,
            reply_to: self.reply_to(),
            exchange,
            routing_key: self.headers.implied_type().unwrap_or(routing_key),
        };
        envelope::read(&self.headers, context)
    }

    /// Without an id, each read of the envelope generates another.
    pub(crate) fn has_id(&self) -> bool {
        self.message_id().is_some_and(|id| !id.is_empty())
            || self.headers.text(KnownHeader::Id).is_some()
    }

    /// Makes this a reply to `request` for callers that match by the `correlation-id` property.
    /// A caller that sends none expects its `message-id` there.
    pub(crate) fn correlate_with(&mut self, request: &Self) {
        self.correlation_id =
            request.correlation_id().or_else(|| request.message_id()).map(str::to_owned);
        self.binary_correlation_id.clone_from(&request.binary_correlation_id);
    }
}
