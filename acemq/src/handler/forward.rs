//! Publishing a received message to another destination.

use std::{fmt, future::IntoFuture, sync::Arc};

use super::{
    copies,
    destination::Destination,
    message::{Message, Received},
};
use crate::{
    connection::{Client, WaitBudget},
    envelope::{Envelope, FAILURE, HeaderValue, KnownHeader, RECEIVED_FROM, REPLY_TO},
    error::{Error, ErrorKind, Result},
    interceptor::Receipt,
    publish::{Draft, Prepared, Publisher},
    transport::{Outgoing, STREAM_OFFSET},
    util::BoxFuture,
};

impl Client {
    /// Publishes a copy of a received message. Set options on the result, then await it. `Ok` means
    /// that the broker confirmed the copy and routed it to a queue.
    ///
    /// The copy is like a retry, at attempt 1. It has the same id, envelope, headers and properties,
    /// and the body as it arrived: still compressed, encrypted or in its claim-check store. It is
    /// persistent, and has no user id, `CC`, `BCC` or `x-death`. Publish interceptors run, but the
    /// client's event codecs and required headers do not apply.
    ///
    /// The copy keeps the deadline of the original's [`expiration`](crate::publish::SendMessage::expiration),
    /// after which an acemq consumer dead-letters it unhandled. The broker does not expire it. The copy of
    /// a dead letter or of a stream's message has no deadline.
    ///
    /// An empty `exchange` selects the queue named by `routing_key`. There the copy reports the
    /// original [`exchange`](Message::exchange) and [`routing_key`](Message::routing_key). A copy for
    /// an exchange drops `x-received-from`, so that federation passes it on like a new message.
    ///
    /// Forwarding does not settle the original. If the handler runs again, it sends another copy. An
    /// inbox parks the copy of a message that had no id, as it would the original.
    ///
    /// A copy that returns to this queue, for example through a delay queue, is handled again, also
    /// with an inbox. So a handler that always forwards to an exchange that leads back here never ends.
    /// Every other inbox knows the copy by the original's id.
    ///
    /// ```
    /// use acemq::{Client, Message};
    ///
    /// async fn escalate(mq: Client, ticket: Message<String>) -> anyhow::Result<()> {
    ///     mq.forward("", "tickets.urgent", &ticket).header("escalated-by", "triage").await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// - [`Encode`](ErrorKind::Encode) for an invalid id or header.
    /// - [`Config`](ErrorKind::Config) in a handler that has a transaction, unless the call is
    ///   [`outside_transaction`](crate::outside_transaction). A rollback would not take the copy back.
    /// - The broker and network errors of [`Publisher::send`].
    ///
    /// # Cancellation
    /// Dropping the future cancels the publish only if the copy has not yet been queued for writing.
    #[doc(alias = "republish")]
    pub fn forward<T>(
        &self,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
        message: &Message<T>,
    ) -> ForwardMessage<'_> {
        let original = message.received();
        // The copy starts afresh, even if the original has failed.
        let mut envelope = Envelope { attempt: 1, error: None, ..original.envelope.clone() };
        envelope.unknown.remove(FAILURE);
        envelope.count_forward_from(&original.queue);
        ForwardMessage {
            client: self,
            publisher: self.publisher(exchange, routing_key),
            draft: Draft::of_copy(envelope),
            original,
        }
    }
}

/// A copy of a received message, returned by [`Client::forward`]. Await it to publish.
#[must_use = "a message is forwarded by awaiting it"]
pub struct ForwardMessage<'a> {
    client: &'a Client,
    publisher: Publisher<()>,
    draft: Draft,
    original: Arc<Received>,
}

impl ForwardMessage<'_> {
    /// Sets the copy's message id. Default: the original's. The correlation id stays the same.
    ///
    /// Derive it from the original's id, as in `format!("{}/again", message.id())`, so that an inbox
    /// still recognizes the copies of a handler that ran twice.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        let correlation_id = self.original.envelope.correlation_id();
        self.draft = self.draft.id(id.into()).change(|it| it.with_correlation_id(correlation_id));
        self
    }

    /// Adds or replaces an application header. A name starting with `x-acemq-` is an error. So are
    /// `acemq-reply-to` and the headers that a copy drops, such as `CC` and `x-death`.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<HeaderValue>) -> Self {
        let name = name.into();
        self.draft = self.draft.header(name.as_str().into(), value.into());
        if copies::is_dropped(&name) || matches!(&*name, REPLY_TO | RECEIVED_FROM) {
            let text = format!(
                "cannot set header `{name}` on a forwarded message: a copy cannot change it; \
                 publish a new message instead"
            );
            self.draft.refuse(Error::new(ErrorKind::Encode, text));
        }
        self
    }

    /// Lets the broker drop the copy without an error if it is unroutable.
    #[doc(alias = "mandatory")]
    pub fn allow_unroutable(mut self) -> Self {
        self.publisher = self.publisher.allow_unroutable();
        self
    }

    fn prepare(self) -> Result<Prepared> {
        let Self { client, publisher, draft, original } = self;
        // After the interceptors, which may change the destination and the id.
        publisher.prepare_copy(draft)?.change(|copy| {
            complete(&original, copy, client.frame_max());
            Ok(())
        })
    }
}

fn has_same_id(original: &Received, copy: &Outgoing) -> bool {
    copy.properties.headers.get_str(KnownHeader::Id) == Some(original.envelope.id())
}

/// Gives the copy the body and the properties of the original.
fn complete(original: &Received, copy: &mut Outgoing, frame_max: Option<usize>) {
    let arrived = &original.properties;
    let keeps_id_property = arrived.message_id.is_some() && has_same_id(original, copy);
    original.carry_over(copy);
    copy.is_copy = true;
    copy.body = original.body.clone();

    let properties = &mut copy.properties;
    properties.content_type.clone_from(&arrived.content_type);
    properties.content_encoding.clone_from(&arrived.content_encoding);
    if keeps_id_property {
        properties.message_id.clone_from(&arrived.message_id);
    }
    original.put_deadline(properties.headers.others_mut());
    // The offset is a position in the original's stream.
    properties.headers.remove(STREAM_OFFSET);
    // A queue's name says nothing about the message, so its consumer gets the original's routing.
    if copy.exchange.is_empty() {
        original.envelope.keep_type_implied(&mut properties.headers);
        Destination { exchange: &original.exchange, routing_key: &original.routing_key }
            .record(properties, frame_max);
    } else {
        original.envelope.keep_type_implied_under(&copy.routing_key, &mut properties.headers);
        properties.headers.remove(RECEIVED_FROM);
    }
}

impl<'a> IntoFuture for ForwardMessage<'a> {
    type Output = Result<Receipt>;
    type IntoFuture = BoxFuture<'a, Result<Receipt>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let prepared = self.prepare()?.unless_in_transaction("mq.record(&event)")?;
            let pending = prepared.start_publish(&mut WaitBudget::user()).await?;
            pending.finish().await
        })
    }
}

impl fmt::Debug for ForwardMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForwardMessage")
            .field("exchange", &self.publisher.exchange())
            .field("routing_key", &self.publisher.routing_key())
            .field("message_id", &self.draft.envelope.id())
            .finish_non_exhaustive()
    }
}
