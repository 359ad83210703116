//! A typed sender of requests.

use std::{
    fmt,
    marker::PhantomData,
    sync::{Arc, Once},
};

use super::{Requester, SendRequest, confidential::decode_reply, send::Decoder};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    codec::{AnyFormat, Decode, Encode, Json},
    publish::Publisher,
    telemetry::RequestMeter,
};

/// Sends requests of type `Q` to one exchange and routing key, and decodes replies as `A`. Returned
/// by [`Requester::to`]. Cheap to clone.
#[must_use = "call `request` to send a request"]
pub struct Requests<Q, A, C = Json, D = AnyFormat> {
    requester: Requester,
    publisher: Publisher<Q, C>,
    meter: RequestMeter,
    replies: Arc<D>,
    plaintext_warning: Arc<Once>,
    reply: PhantomData<fn() -> A>,
}

impl<Q, A> Requests<Q, A> {
    pub(super) fn new(requester: Requester, exchange: String, routing_key: String) -> Self {
        let client = &requester.replies().client;
        let publisher = client.publisher::<Q>(exchange, routing_key);
        let meter =
            client.meters().of_requests(publisher.routing_key(), publisher.default_message_type());
        Self {
            requester,
            publisher,
            meter,
            replies: Arc::new(AnyFormat),
            plaintext_warning: Arc::new(Once::new()),
            reply: PhantomData,
        }
    }
}

impl<Q, A, C, D> Requests<Q, A, C, D> {
    /// Sets the request codec. Default [`Json`]. If it encrypts, its keys also decrypt the replies.
    pub fn codec<E>(self, codec: E) -> Requests<Q, A, E, D> {
        Requests {
            requester: self.requester,
            publisher: self.publisher.codec(codec),
            meter: self.meter,
            replies: self.replies,
            plaintext_warning: self.plaintext_warning,
            reply: PhantomData,
        }
    }

    /// Sets the reply codec. Default [`AnyFormat`].
    pub fn reply_codec<E>(self, codec: E) -> Requests<Q, A, C, E> {
        Requests {
            requester: self.requester,
            publisher: self.publisher,
            meter: self.meter,
            replies: Arc::new(codec),
            plaintext_warning: self.plaintext_warning,
            reply: PhantomData,
        }
    }

    /// Sets the message type. Default: the routing key.
    pub fn message_type(mut self, message_type: impl Into<String>) -> Self {
        self.publisher = self.publisher.message_type(message_type);
        let meters = self.requester.replies().client.meters();
        self.meter =
            meters.of_requests(self.publisher.routing_key(), self.publisher.default_message_type());
        self
    }

    /// Sends a request and waits for the reply. Set options on the result, then await it. Requests
    /// use publisher confirms, mandatory routing and publish interceptors.
    ///
    /// # Errors
    /// - [`ErrorKind::Timeout`] if no reply arrived in time. If [`Error::may_have_been_published`]
    ///   is true, the request may be queued, in progress or completed.
    /// - [`ErrorKind::Responder`] if the responder failed. [`get_ref`](crate::Error::get_ref)
    ///   returns its message.
    /// - [`ErrorKind::Decode`] if the reply is not a valid `A`. As with a responder's error, the request
    ///   was delivered, so [`Error::may_have_been_published`] is true.
    /// - [`ErrorKind::Closed`] if the requester closes before the reply arrives.
    /// - [`ErrorKind::Lost`] if the reply queue could not be recovered under the same name.
    /// - [`ErrorKind::Conflict`] if a pending request has the same id.
    /// - Any error of [`Publisher::send`], such as [`ErrorKind::Unroutable`].
    ///
    /// # Cancellation
    /// If the request was already queued for writing, its reply is counted as unmatched and
    /// discarded. Otherwise nothing is sent.
    ///
    /// [`Error::may_have_been_published`]: crate::Error::may_have_been_published
    pub fn request<'a>(&'a self, payload: &'a Q) -> SendRequest<'a, A>
    where
        Q: Sync,
        A: Send + 'static,
        C: Encode<Q>,
        D: Decode<A>,
    {
        let codec = Arc::clone(&self.replies);
        let cipher = self.publisher.cipher();
        let warning = Arc::clone(&self.plaintext_warning);
        let decode: Decoder<A> = Box::new(move |reply| {
            Box::pin(async move { decode_reply(&*codec, cipher, &warning, &reply).await })
        });
        SendRequest::new(&self.requester, &self.meter, self.publisher.send(payload), decode)
    }
}

impl<Q, A, C, D> Clone for Requests<Q, A, C, D> {
    fn clone(&self) -> Self {
        Self {
            requester: self.requester.clone(),
            publisher: self.publisher.clone(),
            meter: self.meter.clone(),
            replies: Arc::clone(&self.replies),
            plaintext_warning: Arc::clone(&self.plaintext_warning),
            reply: PhantomData,
        }
    }
}

impl<Q, A, C, D> fmt::Debug for Requests<Q, A, C, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests")
            .field("exchange", &self.publisher.exchange())
            .field("routing_key", &self.publisher.routing_key())
            .finish_non_exhaustive()
    }
}
