//! The typed publisher.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    batch::SendBatch,
    content::Content,
    draft::{Draft, expiration},
    extras::{Extras, property_options},
    prepared::Prepared,
    record::MakeRecord,
    send::SendMessage,
    target::{SendOptions, Target},
};
use crate::{
    codec::{Cipher, Encode, Json},
    connection::Client,
    envelope::Envelope,
    error::Result,
    transport::Outgoing,
};

/// Returns a payload's ordering key.
type KeyOf<T> = fn(&T) -> Option<String>;

/// Encodes an event with the codec that its client has for it.
pub(super) type EventContent<T> = for<'a> fn(&Client, &'a T) -> Content<'a>;

/// Publishes messages of type `T` to one exchange with one routing key. Returned by
/// [`Client::publisher`]. Cheap to clone. For a single event, prefer [`Client::send`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::{Exchange, Queue, Topology};
///
/// #[derive(serde::Serialize)]
/// struct OrderPlaced {
///     order: String,
/// }
///
/// let mq = acemq::connect("memory://publisher-example").await?;
/// # mq.declare(&Topology::new().exchange(Exchange::topic("orders"))
/// #     .queue(Queue::new("orders.new")).bind("orders.new", "orders", "order.*")).await?;
/// let placed = mq.publisher::<OrderPlaced>("orders", "order.placed");
/// let order = OrderPlaced { order: "o-1".to_owned() };
/// placed.send(&order).await?; // confirmed and routed
/// placed.send(&order).correlation_id("checkout-7").header("x-tenant", "acme").await?;
/// placed.send_all([&order, &order]).await?; // many confirms in flight
/// # mq.close().await
/// # }
/// ```
#[must_use = "a publisher sends nothing by itself"]
pub struct Publisher<T, C = Json> {
    client: Client,
    target: Arc<Target>,
    codec: Arc<C>,
    /// Replaces `codec`, which is then the default one.
    event_content: Option<EventContent<T>>,
    key_of: KeyOf<T>,
}

impl Client {
    /// Creates a JSON publisher for `T`. An empty `exchange` selects the default exchange, which
    /// routes to the queue named by `routing_key`. For an event, use
    /// [`event_publisher`](Self::event_publisher), which knows its type and ordering key.
    pub fn publisher<T>(
        &self,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
    ) -> Publisher<T> {
        Publisher::new(
            self,
            Arc::new(Target::new(self, exchange.into(), routing_key.into())),
            None,
            |_| None,
        )
    }

    /// Publishes one JSON payload directly to a queue, whose name becomes the message type. For an
    /// event, use [`Publisher::to_queue`].
    ///
    /// # Errors
    /// See [`Publisher::send`].
    pub fn send_to_queue<'a, T>(&'a self, queue: &str, payload: &'a T) -> SendMessage<'a>
    where
        T: Sync + ?Sized,
        Json: Encode<T>,
    {
        self.send_json(String::new(), queue.to_owned(), payload)
    }

    /// Publishes one JSON payload to an exchange.
    pub(crate) fn send_json<'a, T>(
        &'a self,
        exchange: String,
        routing_key: String,
        payload: &'a T,
    ) -> SendMessage<'a>
    where
        T: Sync + ?Sized,
        Json: Encode<T>,
    {
        SendMessage::new(
            self,
            Arc::new(Target::new(self, exchange, routing_key)),
            Content::new(&Json, payload),
        )
    }
}

impl<T> Publisher<T> {
    pub(super) fn new(
        client: &Client,
        target: Arc<Target>,
        event_content: Option<EventContent<T>>,
        key_of: KeyOf<T>,
    ) -> Self {
        Self { client: client.clone(), target, codec: Arc::new(Json), event_content, key_of }
    }
}

impl<T, C> Publisher<T, C> {
    /// Sets the codec. Default: [`Json`], or the [event's codec](crate::Connect::event_codec).
    pub fn codec<D>(self, codec: D) -> Publisher<T, D> {
        Publisher {
            client: self.client,
            target: self.target,
            codec: Arc::new(codec),
            event_content: None,
            key_of: self.key_of,
        }
    }

    /// Sets the message type. Default: the routing key.
    pub fn message_type(self, message_type: impl Into<String>) -> Self {
        let message_type = message_type.into();
        let client = self.client.clone();
        self.change(|target| {
            target.meter =
                client.meters().of_publishes(&target.exchange, &target.routing_key, &message_type);
            target.message_type = message_type.into();
        })
    }

    /// Publishes to one queue instead of the exchange, as for a backfill of one subscriber. The
    /// messages keep their type, and those of an [`event_publisher`](Client::event_publisher) also
    /// their ordering key and codec. This applies to [`record`](Self::record) too.
    ///
    /// The queue must exist, even for an event that may be unroutable. Otherwise a send fails with
    /// [`Unroutable`](crate::ErrorKind::Unroutable), and a record holds back the later records of its
    /// key. The broker's user needs the permission to write to `amq.default`.
    ///
    /// ```
    /// # async fn example<E: acemq::Event + serde::Serialize>(mq: acemq::Client, event: E) -> acemq::Result<()> {
    /// mq.event_publisher::<E>().to_queue("search").send(&event).await?;
    /// # Ok(()) }
    /// ```
    pub fn to_queue(self, queue: impl Into<String>) -> Self {
        let (queue, message_type) = (queue.into(), self.target.message_type.to_string());
        let readdressed = self.change(|target| {
            (target.exchange, target.routing_key) = ("".into(), queue.into());
            target.options.mandatory = true;
        });
        // Also labels the metrics with the new destination.
        readdressed.message_type(message_type)
    }

    /// Sets the schema version. Default and minimum 1.
    pub fn version(self, version: u32) -> Self {
        self.change(|target| target.version = version)
    }

    /// Publishes non-persistent messages, which a broker restart may discard.
    pub fn transient(self) -> Self {
        self.change(|target| target.options.persistent = false)
    }

    /// Sets the message priority. Quorum queues honour it from RabbitMQ 4.0, and classic queues if
    /// they have `x-max-priority`.
    pub fn priority(self, priority: u8) -> Self {
        self.change(|target| target.options.priority = Some(priority))
    }

    /// Sets the TTL of every message. See [`SendMessage::expiration`] for the range and behaviour.
    pub fn expiration(self, after: Duration) -> Self {
        self.change(|target| match expiration(after) {
            Ok(text) => target.options.expiration = Some(text),
            Err(error) => target.error = Some(error.to_string()),
        })
    }

    property_options!();

    /// Lets the broker drop unroutable messages without an error.
    #[doc(alias = "mandatory")]
    pub fn allow_unroutable(self) -> Self {
        self.change(|target| target.options.mandatory = false)
    }

    /// Returns from each send without waiting for the confirm. Lost messages are not reported.
    ///
    /// For one message, use [`without_confirm`](crate::publish::SendMessage::without_confirm).
    #[doc(alias = "fire_and_forget")]
    pub fn without_confirms(self) -> Self {
        self.change(|target| target.options.confirmed = false)
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn cipher(&self) -> Option<Arc<dyn Cipher>>
    where
        C: Encode<T>,
    {
        self.codec.encrypts_with()
    }

    pub(crate) fn default_message_type(&self) -> &str {
        &self.target.message_type
    }

    /// The target exchange.
    #[must_use]
    pub fn exchange(&self) -> &str {
        &self.target.exchange
    }

    /// The routing key.
    #[must_use]
    pub fn routing_key(&self) -> &str {
        &self.target.routing_key
    }

    /// Publishes a payload. Set per-message options on the result, then await it. `Ok` means that
    /// the broker confirmed the message and routed it to a queue.
    ///
    /// A type that the codec does not support is a compile error, which names the missing derive or
    /// codec:
    ///
    /// ```compile_fail,E0277
    /// # async fn example(mq: acemq::Client) -> acemq::Result<()> {
    /// struct OrderPlaced;
    /// mq.publisher::<OrderPlaced>("orders", "order.placed").send(&OrderPlaced).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// - Any codec error.
    /// - [`Unroutable`](crate::ErrorKind::Unroutable), [`NotFound`](crate::ErrorKind::NotFound)
    ///   (exchange), [`TooLarge`](crate::ErrorKind::TooLarge),
    ///   [`Refused`](crate::ErrorKind::Refused) or [`Rejected`](crate::ErrorKind::Rejected) if this
    ///   message is not accepted.
    /// - [`Blocked`](crate::ErrorKind::Blocked), [`Lost`](crate::ErrorKind::Lost) or
    ///   [`Timeout`](crate::ErrorKind::Timeout) for broker and network failures. Check
    ///   [`may_have_been_published`](crate::Error::may_have_been_published).
    ///
    /// # Cancellation
    /// Dropping the future cancels the publish only if the message has not yet been queued for
    /// writing.
    pub fn send<'a>(&'a self, payload: &'a T) -> SendMessage<'a>
    where
        T: Sync,
        C: Encode<T>,
    {
        SendMessage::new(&self.client, Arc::clone(&self.target), self.content(payload))
            .keyed((self.key_of)(payload))
    }

    /// Publishes a batch with pipelined confirms. Order is preserved unless the connection is lost.
    /// The batch is not atomic: it waits for every result, and the error lists the confirmed
    /// messages.
    ///
    /// # Errors
    /// [`BatchError`](super::BatchError) when at least one was not confirmed.
    ///
    /// # Cancellation
    /// Only messages already queued for writing are published.
    pub fn send_all<'a, I>(&'a self, payloads: I) -> SendBatch<'a, I::IntoIter>
    where
        T: Sync + 'a,
        C: Encode<T>,
        I: IntoIterator<Item = &'a T>,
    {
        SendBatch::new(payloads.into_iter(), Box::new(move |payload| self.send(payload)))
    }

    /// Builds an outbox record of the message that [`send`](Self::send) would publish, without
    /// running interceptors. Needs no connection. Encoding may wait, so call it before opening the
    /// transaction, unless the payload has state that the transaction reads or writes.
    ///
    /// The relay honours [`allow_unroutable`](Self::allow_unroutable), and always waits for confirms.
    /// An [`expiration`](Self::expiration) counts from the record's due time.
    ///
    /// # Errors
    /// - [`Unsupported`](crate::ErrorKind::Unsupported) if the publisher is transient or sets a
    ///   user id, a content encoding or compression.
    /// - [`TooLarge`](crate::ErrorKind::TooLarge) if a property exceeds 255 bytes.
    /// - Any error from the codec or [`OutboxRecord::new`](crate::OutboxRecord::new).
    pub fn record<'a>(&'a self, payload: &'a T) -> MakeRecord<'a>
    where
        T: Sync,
        C: Encode<T>,
    {
        MakeRecord::new(&self.client, Arc::clone(&self.target), self.content(payload))
            .keyed((self.key_of)(payload))
    }

    /// Prepares an encoded message, which is always confirmed and mandatory. `complete` edits it
    /// after the interceptors.
    ///
    /// # Errors
    /// `Interceptor` if one rejects it, and `Encode` if it is an event that has another codec.
    pub(crate) fn prepare(
        &self,
        envelope: Envelope,
        (content_type, body): (String, Bytes),
        complete: impl FnOnce(&mut Outgoing),
    ) -> Result<Prepared> {
        let content_type = content_type.into();
        let options = SendOptions::new(true);
        let message_type = envelope.message_type.clone();
        Prepared::new(&self.client, &self.target, Ok(envelope), content_type, options)?.change(
            |message| {
                message.body = body;
                complete(message);
                let content_type = message.properties.content_type().unwrap_or_default();
                let codecs = &self.client.options().event_codecs;
                codecs.check(None, (&message.exchange, &message_type), content_type)
            },
        )
    }

    /// Prepares a copy of a received message, without a body. It is always confirmed. No event's
    /// codec is checked, because the body is not this client's work.
    pub(crate) fn prepare_copy(&self, draft: Draft) -> Result<Prepared> {
        let options = SendOptions { confirmed: true, ..self.target.options.clone() };
        Prepared::new(&self.client, &self.target, draft.finish(), "".into(), options)
    }

    fn content<'a>(&'a self, payload: &'a T) -> Content<'a>
    where
        C: Encode<T>,
    {
        match self.event_content {
            Some(content) => content(&self.client, payload),
            None => Content::new(&*self.codec, payload),
        }
    }

    fn extras(self, change: impl FnOnce(&mut Extras)) -> Self {
        self.change(|target| change(target.options.extras.get_or_insert_default()))
    }

    fn change(mut self, change: impl FnOnce(&mut Target)) -> Self {
        change(Arc::make_mut(&mut self.target));
        self
    }
}

impl<T, C> Clone for Publisher<T, C> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            target: Arc::clone(&self.target),
            codec: Arc::clone(&self.codec),
            event_content: self.event_content,
            key_of: self.key_of,
        }
    }
}

impl<T, C> fmt::Debug for Publisher<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publisher")
            .field("exchange", &self.target.exchange)
            .field("routing_key", &self.target.routing_key)
            .finish_non_exhaustive()
    }
}
