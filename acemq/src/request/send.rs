//! One request on its way, and the wait for its reply.

use std::{
    fmt,
    future::IntoFuture,
    sync::Arc,
    sync::atomic::Ordering,
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, timeout_at};
use tracing::Instrument as _;

use super::{
    Requester,
    replies::Replies,
    waiting::{Abandoned, Refused, Slot},
};
use crate::{
    connection::Patience,
    envelope::{self, DEADLINE, Envelope, HeaderValue, Headers, REPLY_ERROR, REPLY_TO, Usual},
    error::{Error, ErrorKind, Result},
    handler::{Message, Received},
    publish::{Extras, SendMessage, property_options},
    telemetry::{Cause, RequestMeter, RequestOutcome},
    transport::{Delivery, Outgoing},
    util::{BoxFuture, clock::epoch_millis},
};

/// As good as no timeout, and unlike `Duration::MAX` it can be added to the clock.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Reads a reply's payload.
pub(super) type Decoder<A> = Box<dyn FnOnce(Arc<Received>) -> BoxFuture<'static, Result<A>> + Send>;

/// A request builder, returned by [`Requests::request`](super::Requests::request). Await it to send
/// the request and get the reply payload.
#[must_use = "a request is sent by awaiting it"]
pub struct SendRequest<'a, A> {
    replies: &'a Arc<Replies>,
    meter: &'a RequestMeter,
    message: SendMessage<'a>,
    decode: Decoder<A>,
    timeout: Duration,
}

impl<'a, A> SendRequest<'a, A> {
    pub(super) fn new(
        requester: &'a Requester,
        meter: &'a RequestMeter,
        message: SendMessage<'a>,
        decode: Decoder<A>,
    ) -> Self {
        let replies = requester.replies();
        Self { timeout: replies.timeout.min(LONGEST), replies, meter, message, decode }
    }

    /// Sets the timeout, including publishing. Default: the requester's timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(LONGEST);
        self
    }

    /// Sets the message id, which is also the correlation id. Default: a random UUID. Reuse the id
    /// when retrying so that an idempotent responder can deduplicate the request.
    pub fn id(self, id: impl Into<String>) -> Self {
        self.change(|message| message.id(id))
    }

    /// Uses the id of `cause` as the causation id. The correlation id is unchanged because it
    /// identifies the reply.
    pub fn caused_by(self, cause: &Envelope) -> Self {
        self.change(|message| message.causation_id(cause.id()))
    }

    /// Sets the schema version, starting at 1.
    pub fn version(self, version: u32) -> Self {
        self.change(|message| message.version(version))
    }

    /// Adds an application header. A name starting with `x-acemq-` is an error.
    pub fn header(self, name: impl Into<String>, value: impl Into<HeaderValue>) -> Self {
        self.change(|message| message.header(name, value))
    }

    /// Adds several headers, skipping reserved names.
    pub fn headers(self, headers: Headers) -> Self {
        self.change(|message| message.headers(headers))
    }

    /// Makes the request non-persistent, so a broker restart may discard it.
    pub fn transient(self) -> Self {
        self.change(SendMessage::transient)
    }

    /// Sets the request priority, for priority queues.
    pub fn priority(self, priority: u8) -> Self {
        self.change(|message| message.priority(priority))
    }

    /// Sets the request's TTL: see [`SendMessage::expiration`]. Expired requests go to the
    /// dead-letter queue, if there is one. To drop abandoned requests instead, use
    /// [`skip_abandoned`](super::RequesterBuilder::skip_abandoned).
    pub fn expiration(self, after: Duration) -> Self {
        self.change(|message| message.expiration(after))
    }

    property_options!();

    /// Sets the `timestamp` property: see [`SendMessage::timestamp`].
    pub fn timestamp(self, at: SystemTime) -> Self {
        self.change(|message| message.timestamp(at))
    }

    /// Sends the request and returns the full reply, including its envelope and headers.
    ///
    /// # Errors
    /// See [`Requests::request`](super::Requests::request).
    ///
    /// # Cancellation
    /// Same as awaiting the request.
    pub async fn message(self) -> Result<Message<A>> {
        let Self { replies, meter, message, decode, timeout } = self;
        let mut report = Report::new(replies, meter);
        let mut span = message.request_span();
        let mut progress = Progress::default();
        let deadline =
            replies.sends_deadlines.then(|| replies.client.clock().time_of_day() + timeout);
        let answered = ask(replies, message, deadline, &mut progress);
        let answered = async {
            let (what, reply) = answered.await?;
            span.link_to(reply.properties.headers.others());
            read(replies, (what, reply), decode).await
        };
        let answered = answered.instrument(span.span().clone());
        let result = match timeout_at(report.started + timeout, answered).await {
            Ok(Ok(reply)) => {
                report.outcome = RequestOutcome::Answered;
                Ok(reply)
            }
            Ok(Err(error)) => Err(error),
            Err(_elapsed) => {
                report.outcome = RequestOutcome::TimedOut;
                Err(timed_out(replies, timeout, &progress))
            }
        };
        span.end(report.outcome, result.as_ref().err().map(Cause::Error));
        result
    }

    fn extras(self, change: impl FnOnce(&mut Extras)) -> Self {
        self.change(|message| message.extras(change))
    }

    fn change(mut self, change: impl FnOnce(SendMessage<'a>) -> SendMessage<'a>) -> Self {
        self.message = change(self.message);
        self
    }
}

/// How far a request has come.
#[derive(Default)]
struct Progress {
    /// The message in an error's words, once it is made.
    what: Option<String>,
    /// How often the reply queue had been lost when the request was handed over.
    handed_over: Option<u64>,
}

/// Sends a request and waits for its reply.
async fn ask(
    replies: &Arc<Replies>,
    message: SendMessage<'_>,
    deadline: Option<SystemTime>,
    progress: &mut Progress,
) -> Result<(String, Delivery)> {
    let Some((address, losses)) = replies.address().await else {
        return Err(replies.closed("send a request"));
    };
    let mut prepared = message.reply_to(&*address).confirmed_and_routed().prepare().await?;
    if replies.direct {
        // The broker makes an address of the property, and of nothing else.
        prepared = prepared.without_header(REPLY_TO);
    }
    let what = describe(prepared.message());
    progress.what = Some(what.clone());
    // As it stands on the wire, whatever an interceptor has made of it.
    let correlation_id = prepared.message().properties.headers.text(Usual::Correlation);
    let correlation_id = correlation_id.unwrap_or_default();
    let prepared = prepared.change(|request| {
        // Plain AMQP responders return only the property.
        request.properties.correlation_id = Some(correlation_id.to_string());
        if let Some(deadline) = deadline {
            request.properties.headers.insert(DEADLINE.to_owned(), epoch_millis(deadline).into());
        }
        Ok(())
    })?;
    let mut slot = match replies.waiting.add(&correlation_id) {
        Ok(slot) => slot,
        Err(Refused::Closed) => return Err(replies.closed(&what)),
        Err(Refused::Taken) => {
            let why = "a request with this correlation id is already pending; use a unique id";
            return Err(Error::new(ErrorKind::Conflict, format!("{what}: {why}")));
        }
    };
    // Whatever is lost from here on is told to those that wait.
    if *replies.queue() != *address || replies.direct && replies.losses() != losses {
        let why = "the reply address was lost; the request was not sent";
        return Err(Error::new(ErrorKind::Lost, format!("{what}: {why}")));
    }
    let handed_over = prepared.hand_over(&mut Patience::user()).await?;
    progress.handed_over = Some(losses);
    let delivery = match handed_over.finish_or(reply(&mut slot, replies, &what)).await? {
        Some(delivery) => delivery,
        None => reply(&mut slot, replies, &what).await?,
    };
    Ok((what, delivery))
}

async fn reply(slot: &mut Slot, replies: &Replies, what: &str) -> Result<Delivery> {
    slot.answered().await.map_err(|abandoned| no_reply(replies, what, abandoned))
}

/// The error of a request that nobody will answer any more.
fn no_reply(replies: &Replies, what: &str, abandoned: Abandoned) -> Error {
    let why = match abandoned {
        Abandoned::Closed => {
            let text = format!("{}; {UNKNOWN}", replies.closed(what));
            return Error::new(ErrorKind::Closed, text).maybe_published(true);
        }
        Abandoned::Lost if replies.direct => "the direct reply-to channel was lost",
        Abandoned::Lost => "the reply queue was lost with its connection and replaced",
    };
    Error::new(ErrorKind::Lost, format!("{what}: {why}; {UNKNOWN}")).maybe_published(true)
}

/// What is not known of a request that has no reply.
const UNKNOWN: &str = "the request may be queued, in progress or completed";

/// Reads a reply: the responder's failure, or its payload.
async fn read<A>(
    replies: &Replies,
    (what, reply): (String, Delivery),
    decode: Decoder<A>,
) -> Result<Message<A>> {
    let envelope = reply.properties.envelope(&reply.exchange, &reply.routing_key);
    if let Some(reason) = envelope::text(reply.properties.headers.others(), REPLY_ERROR) {
        let text = format!("{what}: the responder failed: {reason}");
        return Err(Error::new(ErrorKind::Responder, text).with_quoted_source(reason));
    }
    let queue = reply.routing_key.as_str().into();
    let received = Arc::new(Received::new(reply, envelope, queue, replies.client.clock()));
    match decode(Arc::clone(&received)).await {
        Ok(payload) => Ok(Message::new(payload, received)),
        Err(error) => {
            let text = format!("{what}: cannot decode the reply: {error}");
            Err(Error::new(error.kind(), text).with_quoted_source(error))
        }
    }
}

fn timed_out(replies: &Replies, timeout: Duration, progress: &Progress) -> Error {
    let what = progress.what.as_deref().unwrap_or("send a request");
    let text = match progress.handed_over {
        Some(losses) if losses != replies.losses() => format!(
            "{what}: no reply within {timeout:?}; the reply queue was lost meanwhile, possibly \
             with the reply; {UNKNOWN}"
        ),
        Some(_) => format!("{what}: no reply within {timeout:?}; {UNKNOWN}"),
        None => match replies.trouble() {
            Some(reason) => format!(
                "{what}: there was no reply queue for {timeout:?} ({reason}); it was not sent"
            ),
            None => format!("{what}: publishing timed out after {timeout:?}; it was not sent"),
        },
    };
    Error::new(ErrorKind::Timeout, text).maybe_published(progress.handed_over.is_some())
}

/// The request in an error's words.
fn describe(message: &Outgoing) -> String {
    format!(
        "request {} to exchange \"{}\" with key \"{}\"",
        message.properties.message_id.as_deref().unwrap_or("without id"),
        message.exchange,
        message.routing_key
    )
}

/// Reports one request when it ends, also one that its caller gave up.
struct Report<'a> {
    replies: &'a Replies,
    meter: &'a RequestMeter,
    started: Instant,
    outcome: RequestOutcome,
}

impl<'a> Report<'a> {
    fn new(replies: &'a Replies, meter: &'a RequestMeter) -> Self {
        Self { replies, meter, started: Instant::now(), outcome: RequestOutcome::Failed }
    }
}

impl Drop for Report<'_> {
    fn drop(&mut self) {
        let counters = &self.replies.counters;
        let counter = match self.outcome {
            RequestOutcome::Answered => &counters.answered,
            RequestOutcome::TimedOut => &counters.timed_out,
            RequestOutcome::Failed => &counters.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        self.meter.record(self.outcome, self.started.elapsed());
    }
}

impl<'a, A: Send + 'static> IntoFuture for SendRequest<'a, A> {
    type Output = Result<A>;
    type IntoFuture = BoxFuture<'a, Result<A>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { self.message().await.map(Message::into_payload) })
    }
}

impl<A> fmt::Debug for SendRequest<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SendRequest")
            .field("message", &self.message)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
