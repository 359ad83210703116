//! The fixture of the conformance tests: links, messages, queues and bounded waits.

use std::{
    future::poll_fn,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tokio::{sync::oneshot, time::timeout};

use crate::{
    envelope::{HeaderValue, Headers},
    error::{Error, ErrorKind},
    transport::{
        BindTarget, BindingSpec, ConfirmSender, ConsumeChannel, ConsumeEnd, ConsumeEvent, Delivery,
        DialOptions, ExchangeSpec, ExchangeType, Link, Outgoing, Properties, Publish,
        PublishFailure, QueueSpec, Subscription, Transport,
    },
};

/// The timeout of every wait.
pub(super) const DEADLINE: Duration = Duration::from_secs(20);

pub(super) type Verdict = Result<(), PublishFailure>;
pub(super) type Channel = Box<dyn ConsumeChannel>;

#[derive(Debug)]
pub(super) struct Fixture {
    transport: Arc<dyn Transport>,
    /// The major version of RabbitMQ that the broker is or emulates.
    pub(super) version: u8,
    /// The default link.
    pub(super) link: Arc<dyn Link>,
    queues: Mutex<Vec<String>>,
    exchanges: Mutex<Vec<String>>,
}

impl Fixture {
    pub(super) async fn new(transport: Arc<dyn Transport>, version: u8) -> Self {
        let link = dial(&*transport, true, None).await;
        Self { transport, version, link, queues: Mutex::default(), exchanges: Mutex::default() }
    }

    /// Whether the broker is RabbitMQ 4.3 or later. The in-memory broker emulates 4.2.
    pub(super) fn is_4_3(&self) -> bool {
        let numbers = self.link.version().unwrap_or_default().split('.');
        numbers.map_while(|number| number.parse::<u32>().ok()).ge([4, 3])
    }

    /// Another connection to the same broker.
    pub(super) async fn another_link(&self) -> Arc<dyn Link> {
        dial(&*self.transport, true, None).await
    }

    pub(super) async fn non_publishing_link(&self) -> Arc<dyn Link> {
        dial(&*self.transport, false, None).await
    }

    pub(super) async fn link_with_body_max(&self, body_max: usize) -> Arc<dyn Link> {
        dial(&*self.transport, true, Some(body_max)).await
    }

    /// A unique queue name. The queue is deleted after the test.
    pub(super) fn queue_name(&self) -> String {
        let name = testkit::unique("conformance");
        self.queues.lock().unwrap().push(name.clone());
        name
    }

    /// A unique exchange name. The exchange is deleted after the test.
    pub(super) fn exchange_name(&self) -> String {
        let name = testkit::unique("conformance");
        self.exchanges.lock().unwrap().push(name.clone());
        name
    }

    /// Declares a durable queue with these arguments.
    pub(super) async fn queue_with<const N: usize>(
        &self,
        arguments: [(&str, HeaderValue); N],
    ) -> String {
        let name = self.queue_name();
        let queue = with_arguments(queue(&name), arguments);
        self.link.declare_queue(&queue).await.unwrap();
        name
    }

    /// Declares a durable queue.
    pub(super) async fn queue(&self) -> String {
        self.queue_with([]).await
    }

    /// Declares a durable exchange.
    pub(super) async fn exchange(&self, kind: ExchangeType) -> String {
        let name = self.exchange_name();
        self.link.declare_exchange(&exchange(&name, kind)).await.unwrap();
        name
    }

    pub(super) async fn bind(&self, queue: &str, exchange: &str, routing_key: &str) {
        self.link.bind(&binding(queue, exchange, routing_key)).await.unwrap();
    }

    /// Publishes and waits for the confirm.
    pub(super) async fn publish(&self, message: Outgoing) -> Verdict {
        publish(&self.link, message).await
    }

    /// Publishes to a queue and expects success.
    pub(super) async fn send(&self, queue: &str, body: &str) {
        self.publish(message("", queue, body)).await.unwrap();
    }

    pub(super) async fn consume(&self, queue: &str, prefetch: u16) -> Channel {
        consume(&self.link, queue, prefetch).await
    }

    /// How many messages are ready.
    pub(super) async fn ready(&self, queue: &str) -> u64 {
        self.link.inspect_queue(queue).await.unwrap().unwrap().messages
    }

    /// Waits until this many messages are ready. The broker's count may lag.
    pub(super) async fn until_ready(&self, queue: &str, messages: u64) {
        let what = format!("{messages} ready in {queue}");
        testkit::eventually(&what, DEADLINE, async || self.ready(queue).await == messages).await;
    }

    /// Consumes and acknowledges all messages of a queue, in order.
    pub(super) async fn drain(&self, queue: &str) -> Vec<Delivery> {
        let end = testkit::unique("end");
        self.send(queue, &end).await;
        let mut channel = self.consume(queue, 0).await;
        let mut deliveries = Vec::new();
        loop {
            let next = delivery(&mut channel).await;
            channel.settler().ack(next.tag);
            if next.body == end {
                channel.close().await.unwrap();
                return deliveries;
            }
            deliveries.push(next);
        }
    }

    /// Waits until this many messages are ready, takes them, in order, and acknowledges them. For a
    /// queue that may refuse what [`drain`](Self::drain) sends.
    pub(super) async fn take(&self, queue: &str, messages: u64) -> Vec<Delivery> {
        self.until_ready(queue, messages).await;
        let mut channel = self.consume(queue, 0).await;
        let mut deliveries = Vec::new();
        for _ in 0..messages {
            let next = delivery(&mut channel).await;
            channel.settler().ack(next.tag);
            deliveries.push(next);
        }
        channel.close().await.unwrap();
        deliveries
    }

    /// Takes one message without settling it; the channel holds it.
    pub(super) async fn hold_one(&self, queue: &str) -> (Channel, Delivery) {
        let mut channel = self.consume(queue, 1).await;
        let held = delivery(&mut channel).await;
        (channel, held)
    }

    /// Takes the first message and acknowledges it.
    pub(super) async fn take_first(&self, queue: &str) -> Delivery {
        let (mut channel, first) = self.hold_one(queue).await;
        // Otherwise the next message would be delivered and requeued.
        channel.cancel().await.unwrap();
        channel.settler().ack(first.tag);
        channel.close().await.unwrap();
        first
    }

    /// Takes one message and rejects it.
    pub(super) async fn reject_one(&self, queue: &str) {
        let (channel, held) = self.hold_one(queue).await;
        channel.settler().nack(held.tag, false);
        channel.close().await.unwrap();
    }

    pub(super) async fn clean_up(&self) {
        let link = dial(&*self.transport, false, None).await;
        let queues = std::mem::take(&mut *self.queues.lock().unwrap());
        for queue in queues {
            // An exclusive queue is deleted with its connection.
            link.delete_queue(&queue).await.ok();
        }
        let exchanges = std::mem::take(&mut *self.exchanges.lock().unwrap());
        for exchange in exchanges {
            link.delete_exchange(&exchange).await.ok();
        }
        link.close().await;
        self.link.close().await;
    }
}

async fn dial(
    transport: &dyn Transport,
    publishes: bool,
    body_max: Option<usize>,
) -> Arc<dyn Link> {
    let options = DialOptions {
        connection_name: "conformance".to_owned(),
        step_timeout: DEADLINE,
        body_max,
        publishes,
    };
    transport.dial(options).await.unwrap()
}

pub(super) fn queue(name: &str) -> QueueSpec {
    QueueSpec {
        name: name.to_owned(),
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: Headers::new(),
    }
}

pub(super) fn with_arguments<const N: usize>(
    mut queue: QueueSpec,
    arguments: [(&str, HeaderValue); N],
) -> QueueSpec {
    queue.arguments.extend(arguments.map(|(name, value)| (name.to_owned(), value)));
    queue
}

pub(super) fn exchange(name: &str, kind: ExchangeType) -> ExchangeSpec {
    ExchangeSpec {
        name: name.to_owned(),
        kind,
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: Headers::new(),
    }
}

/// The values of `x-queue-type` to test.
pub(super) const QUEUE_TYPES: [&str; 2] = ["classic", "quorum"];

pub(super) fn with_alternate(mut exchange: ExchangeSpec, alternate: &str) -> ExchangeSpec {
    exchange.arguments.insert("alternate-exchange".to_owned(), alternate.into());
    exchange
}

pub(super) fn binding(queue: &str, exchange: &str, routing_key: &str) -> BindingSpec {
    BindingSpec::new(BindTarget::Queue(queue.to_owned()), exchange, routing_key)
}

/// A persistent, mandatory message.
pub(super) fn message(exchange: &str, routing_key: &str, body: &str) -> Outgoing {
    Outgoing {
        exchange: exchange.into(),
        routing_key: routing_key.into(),
        mandatory: true,
        is_copy: false,
        properties: Properties {
            delivery_mode: Some(Properties::PERSISTENT),
            message_id: Some(testkit::unique("m").into()),
            ..Properties::default()
        },
        body: Bytes::copy_from_slice(body.as_bytes()),
    }
}

pub(super) fn with_expiration(mut message: Outgoing, millis: &str) -> Outgoing {
    message.properties.expiration = Some(millis.to_owned());
    message
}

pub(super) fn with_header(
    mut message: Outgoing,
    name: &str,
    value: impl Into<HeaderValue>,
) -> Outgoing {
    message.properties.headers.insert(name.to_owned(), value.into());
    message
}

/// Starts a publish without waiting for its confirm.
pub(super) fn hand_over(link: &Arc<dyn Link>, message: Outgoing) -> oneshot::Receiver<Verdict> {
    let (sender, verdict) = oneshot::channel();
    let answer = ConfirmSender { sender, permit: None };
    link.publish(Publish::new(Arc::new(message), answer));
    verdict
}

pub(super) async fn verdict(handed_over: oneshot::Receiver<Verdict>) -> Verdict {
    timeout(DEADLINE, handed_over).await.expect("no verdict").expect("never answered")
}

pub(super) async fn publish(link: &Arc<dyn Link>, message: Outgoing) -> Verdict {
    verdict(hand_over(link, message)).await
}

/// The error of a publish that the broker refused.
pub(super) fn refusal(verdict: Verdict) -> Error {
    match verdict {
        Err(PublishFailure::Refused(error)) => error,
        other => panic!("not refused: {other:?}"),
    }
}

pub(super) fn is_unroutable(verdict: &Verdict) -> bool {
    match verdict {
        Err(PublishFailure::Unroutable { code, reason }) => {
            assert_eq!((*code, reason.as_str()), (312, "NO_ROUTE"));
            true
        }
        Ok(()) => false,
        Err(other) => panic!("neither routed nor returned: {other:?}"),
    }
}

pub(super) fn subscription(queue: &str, prefetch: u16) -> Subscription {
    Subscription { queue: queue.to_owned(), prefetch, exclusive: false, arguments: Headers::new() }
}

pub(super) async fn consume(link: &Arc<dyn Link>, queue: &str, prefetch: u16) -> Channel {
    link.subscribe(subscription(queue, prefetch)).await.unwrap()
}

pub(super) async fn next(channel: &mut Channel) -> ConsumeEvent {
    let next = poll_fn(|context| channel.poll_next(context));
    timeout(DEADLINE, next).await.expect("nothing came out of the subscription")
}

pub(super) async fn delivery(channel: &mut Channel) -> Delivery {
    match next(channel).await {
        ConsumeEvent::Delivery(delivery) => delivery,
        ConsumeEvent::Ended(end) => panic!("the subscription ended: {end:?}"),
    }
}

pub(super) async fn end(channel: &mut Channel) -> ConsumeEnd {
    match next(channel).await {
        ConsumeEvent::Ended(end) => end,
        ConsumeEvent::Delivery(delivery) => panic!("a delivery instead of the end: {delivery:?}"),
    }
}

/// Whether the broker answered with a nack.
pub(super) fn is_rejected(verdict: &Verdict) -> bool {
    match verdict {
        Err(PublishFailure::Rejected) => true,
        Ok(()) => false,
        Err(other) => panic!("neither taken nor rejected: {other:?}"),
    }
}

/// Whether a subscription yields an event within the time. Used to assert that it does not.
pub(super) async fn gives_within(channel: &mut Channel, moment: Duration) -> bool {
    timeout(moment, poll_fn(|context| channel.poll_next(context))).await.is_ok()
}

pub(super) fn bodies(deliveries: &[Delivery]) -> Vec<&str> {
    deliveries.iter().map(|delivery| std::str::from_utf8(&delivery.body).unwrap()).collect()
}

/// The kind of an operation's error.
pub(super) fn kind<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorKind {
    result.unwrap_err().kind()
}
