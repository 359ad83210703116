//! One message on its way out.

use std::{
    fmt,
    future::IntoFuture,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use tracing::Instrument as _;

use super::{
    after_confirm, before_publish,
    content::{Content, Encoding},
    draft::{Draft, draft_options, expiration},
    extras::{Extras, property_options},
    interceptor::Addressed,
    on_error,
    publisher::Target,
    report::Report,
};
use crate::{
    connection::{Client, InFlight, Patience},
    envelope::{self, Envelope},
    error::{Error, ErrorKind, Result},
    interceptor::{PublishContext, Receipt},
    telemetry::{MessageSpan, Operation},
    transport::{Outgoing, Properties},
    util::{BoxFuture, SmallString},
};

/// How a message goes out.
#[derive(Clone, Debug)]
pub(super) struct SendOptions {
    pub(super) persistent: bool,
    pub(super) mandatory: bool,
    pub(super) confirmed: bool,
    pub(super) priority: Option<u8>,
    pub(super) expiration: Option<String>,
    pub(super) extras: Option<Box<Extras>>,
}

impl SendOptions {
    pub(super) fn new(confirmed: bool) -> Self {
        Self {
            persistent: true,
            mandatory: true,
            confirmed,
            priority: None,
            expiration: None,
            extras: None,
        }
    }
}

/// A message builder, returned by [`Publisher::send`](super::Publisher::send). Await it to publish.
#[must_use = "a message is sent by awaiting it"]
pub struct SendMessage<'a> {
    client: &'a Client,
    target: Arc<Target>,
    content: Content<'a>,
    pub(crate) draft: Draft,
    options: SendOptions,
}

impl<'a> SendMessage<'a> {
    pub(super) fn new(client: &'a Client, target: Arc<Target>, content: Content<'a>) -> Self {
        let draft = target.draft(client);
        let options = target.options.clone();
        Self { client, target, content, draft, options }
    }

    draft_options!(draft);

    /// Sets the reply address in both the AMQP property and the `acemq-reply-to` header.
    pub fn reply_to(mut self, address: impl Into<String>) -> Self {
        self.draft.envelope.reply_to = Some(address.into());
        self
    }

    /// Makes the message non-persistent, so a broker restart may discard it.
    pub fn transient(mut self) -> Self {
        self.options.persistent = false;
        self
    }

    /// Sets the message priority, for priority queues.
    pub fn priority(mut self, priority: u8) -> Self {
        self.options.priority = Some(priority);
        self
    }

    /// Sets the message TTL, rounded down to milliseconds. The send fails unless it is between 1
    /// millisecond and about 49 days. The broker drops or dead-letters an expired message when it
    /// reaches the head of the queue. Retries, dead letters and replays do not inherit the TTL.
    pub fn expiration(mut self, after: Duration) -> Self {
        match expiration(after) {
            Ok(text) => self.options.expiration = Some(text),
            Err(error) => self.draft.refuse(error),
        }
        self
    }

    property_options!();

    /// Sets the `correlation-id` property, independently of the envelope's correlation id.
    pub fn correlation_id_property(self, id: impl Into<String>) -> Self {
        self.extras(|extras| extras.correlation_id = Some(id.into()))
    }

    /// Sets the `timestamp` property, rounded down to seconds. The send fails for a time before 1970.
    pub fn timestamp(mut self, at: SystemTime) -> Self {
        let Ok(since) = at.duration_since(UNIX_EPOCH) else {
            self.draft
                .refuse(Error::new(ErrorKind::Encode, "set the timestamp: it is before 1970"));
            return self;
        };
        self.extras(|extras| extras.timestamp = Some(since.as_secs()))
    }

    pub(crate) fn extras(mut self, change: impl FnOnce(&mut Extras)) -> Self {
        change(self.options.extras.get_or_insert_default());
        self
    }

    /// Lets the broker drop the message without an error if it is unroutable.
    pub fn allow_unroutable(mut self) -> Self {
        self.options.mandatory = false;
        self
    }

    /// Returns without waiting for the confirm. A lost message is not reported.
    pub fn without_confirm(mut self) -> Self {
        self.options.confirmed = false;
        self
    }

    /// The broker's verdict is waited for, whatever the client does otherwise.
    pub(crate) fn confirmed_and_routed(mut self) -> Self {
        (self.options.confirmed, self.options.mandatory) = (true, true);
        self
    }

    /// Begins the span of the request that this message is.
    pub(crate) fn request_span(&self) -> MessageSpan {
        let destination = (&*self.target.exchange, &*self.target.routing_key);
        MessageSpan::begin(
            Operation::Request,
            self.client.server(),
            destination,
            &self.draft.envelope,
        )
    }

    async fn run(self) -> Result<Receipt> {
        self.prepare().await?.hand_over(&mut Patience::user()).await?.finish().await
    }

    /// Intercepts, encodes and composes the message.
    pub(crate) async fn prepare(self) -> Result<Prepared> {
        let (mut sending, mut message, encode) = self.address()?;
        match encode.instrument(sending.report.span.span().clone()).await {
            Ok(body) => {
                Arc::make_mut(&mut message).body = body;
                Ok(Prepared { sending, message })
            }
            Err(error) => {
                let error = error
                    .with_message_id(&*sending.message_id)
                    .with_exchange(&*message.exchange)
                    .with_routing_key(&*message.routing_key);
                Err(sending.failed(error))
            }
        }
    }

    /// Intercepts and composes the message, of which only the body is missing then.
    fn address(self) -> Result<(Sending, Arc<Outgoing>, Encoding<'a>)> {
        let Self { client, target, mut content, draft, options } = self;
        if let Some(compression) = options.extras.as_ref().and_then(|extras| extras.compression) {
            content = content.compressed(compression);
        }
        let (sending, addressed) =
            Sending::begin(client, &target, draft.finish(), options.confirmed)?;
        Ok((sending, Arc::new(compose(addressed, content.content_type, options)), content.body))
    }
}

/// What is done with a message on its way, apart from carrying it.
struct Sending {
    client: Client,
    message_id: SmallString,
    /// What the interceptors see, if there are any.
    seen: Option<Box<PublishContext>>,
    confirmed: bool,
    report: Report,
}

impl Sending {
    /// Intercepts the message.
    fn begin(
        client: &Client,
        target: &Target,
        envelope: Result<Envelope>,
        confirmed: bool,
    ) -> Result<(Self, Addressed)> {
        let mut report = Report::new(target.meter.clone());
        let mut addressed = Addressed {
            exchange: target.exchange.clone(),
            routing_key: target.routing_key.clone(),
            envelope: envelope.map_err(|error| report.failed(error))?,
        };
        let interceptors = client.publish_interceptors();
        let intercepted = if interceptors.is_empty() {
            Ok(())
        } else {
            let mut seen = addressed.into();
            let intercepted = before_publish(interceptors, &mut seen);
            addressed = seen.into();
            intercepted
        };
        // Only now is it known where the message goes.
        let destination = (&*addressed.exchange, &*addressed.routing_key);
        report.span = MessageSpan::begin(
            Operation::Publish,
            client.server(),
            destination,
            &addressed.envelope,
        );
        intercepted.map_err(|error| report.failed(error))?;
        report.span.inject(Operation::Publish, &mut addressed.envelope.headers);
        if !target.describes(&addressed) {
            let message_type = addressed.envelope.message_type();
            let meters = client.meters();
            report.meter =
                meters.of_publishes(&addressed.exchange, &addressed.routing_key, message_type);
        }
        let sending = Self {
            client: client.clone(),
            message_id: addressed.envelope.id.clone(),
            seen: (!interceptors.is_empty()).then(|| Box::new(addressed.clone().into())),
            confirmed,
            report,
        };
        Ok((sending, addressed))
    }

    fn failed(&mut self, error: Error) -> Error {
        if let Some(seen) = &self.seen {
            on_error(self.client.publish_interceptors(), seen, &error);
        }
        self.report.failed(error)
    }

    fn sent(mut self) -> Receipt {
        let receipt = Receipt::new(self.message_id, self.confirmed);
        if let Some(seen) = &self.seen {
            after_confirm(self.client.publish_interceptors(), seen, &receipt);
        }
        self.report.sent(self.confirmed);
        receipt
    }
}

/// A message in its final form.
pub(crate) struct Prepared {
    sending: Sending,
    message: Arc<Outgoing>,
}

impl Prepared {
    pub(crate) fn message(&self) -> &Outgoing {
        &self.message
    }

    /// Leaves a header out that was going to be written.
    pub(crate) fn without_header(mut self, name: &str) -> Self {
        Arc::make_mut(&mut self.message).properties.headers.remove(name);
        self
    }

    /// Has the last word about the message, or refuses it.
    pub(crate) fn change(
        mut self,
        change: impl FnOnce(&mut Outgoing) -> Result<()>,
    ) -> Result<Self> {
        match change(Arc::make_mut(&mut self.message)) {
            Ok(()) => Ok(self),
            Err(error) => Err(self.sending.failed(error)),
        }
    }

    /// Prepares a message whose envelope and body are there already. It is confirmed and has to
    /// reach a queue, however the client sends otherwise. `complete` has the last word about it.
    pub(super) fn ready(
        client: &Client,
        target: &Target,
        envelope: Envelope,
        (content_type, body): (String, Bytes),
        complete: impl FnOnce(&mut Outgoing),
    ) -> Result<Self> {
        let options = SendOptions::new(true);
        let (sending, addressed) = Sending::begin(client, target, Ok(envelope), options.confirmed)?;
        let mut message = compose(addressed, content_type.into(), options);
        message.body = body;
        complete(&mut message);
        Ok(Self { sending, message: Arc::new(message) })
    }

    /// Sends the message through `publish`, which must wait for the confirm.
    pub(crate) async fn send_with<F: Future<Output = Result<()>>>(
        self,
        publish: impl FnOnce(Arc<Outgoing>) -> F,
    ) -> Result<Receipt> {
        let Self { mut sending, message } = self;
        match publish(message).await {
            Ok(()) => Ok(sending.sent()),
            Err(error) => Err(sending.failed(error)),
        }
    }

    /// Hands it over; in this order it goes out.
    pub(crate) async fn hand_over(self, patience: &mut Patience) -> Result<HandedOver> {
        let Self { mut sending, message } = self;
        match sending.client.hand_over(message, patience).await {
            Ok(in_flight) => Ok(HandedOver { sending, in_flight }),
            Err(error) => Err(sending.failed(error)),
        }
    }
}

/// A message that the broker may have by now.
pub(crate) struct HandedOver {
    sending: Sending,
    in_flight: InFlight,
}

impl HandedOver {
    /// Waits for the verdict, where it is wanted.
    pub(crate) async fn finish(self) -> Result<Receipt> {
        let Self { mut sending, in_flight } = self;
        if sending.confirmed {
            in_flight.confirmed().await.map_err(|error| sending.failed(error))?;
        }
        Ok(sending.sent())
    }

    /// Waits for the verdict or for `answer`, of which a good one tells as well that the message
    /// has arrived.
    pub(crate) async fn finish_or<T>(
        self,
        answer: impl Future<Output = Result<T>>,
    ) -> Result<Option<T>> {
        let Self { mut sending, in_flight } = self;
        let answered = tokio::select! {
            biased;
            answer = answer => Some(answer.map_err(|error| sending.failed(error))?),
            verdict = in_flight.confirmed() => {
                verdict.map_err(|error| sending.failed(error))?;
                None
            }
        };
        sending.sent();
        Ok(answered)
    }
}

fn compose(addressed: Addressed, content_type: SmallString, options: SendOptions) -> Outgoing {
    let Addressed { exchange, routing_key, envelope } = addressed;
    let message_id = envelope.id.clone();
    let reply_to = envelope.reply_to().map(str::to_owned);
    let extras = options.extras.map(|mut extras| {
        extras.complete(&envelope);
        extras
    });
    let headers = envelope::into_headers(envelope);
    let mut message =
        Outgoing::new((exchange, routing_key), message_id, content_type, headers, Bytes::new());
    message.mandatory = options.mandatory;
    if !options.persistent {
        message.properties.delivery_mode = Some(Properties::TRANSIENT);
    }
    message.properties.priority = options.priority;
    message.properties.expiration = options.expiration;
    message.properties.reply_to = reply_to;
    if let Some(extras) = extras {
        extras.write(&mut message.properties);
    }
    message
}

impl<'a> IntoFuture for SendMessage<'a> {
    type Output = Result<Receipt>;
    type IntoFuture = BoxFuture<'a, Result<Receipt>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for SendMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SendMessage")
            .field("exchange", &self.target.exchange)
            .field("routing_key", &self.target.routing_key)
            .field("message_id", &self.draft.envelope.id())
            .finish_non_exhaustive()
    }
}
