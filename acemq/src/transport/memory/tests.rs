mod limits;
mod refusals;

use std::{assert_matches, future::poll_fn, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{sync::oneshot, time::Instant};

use super::{MemoryBroker, MemoryTransport};
use crate::{
    envelope::{HeaderValue, Headers},
    error::ErrorKind,
    transport::{
        ConfirmSender, ConsumeChannel, ConsumeEnd, ConsumeEvent, Delivery, DialOptions,
        ExchangeSpec, ExchangeType, Link, LinkState, Outgoing, Properties, Publish, PublishFailure,
        QueueSpec, Subscription, Transport,
    },
};

async fn dial(broker: &MemoryBroker) -> Arc<dyn Link> {
    let url = broker.url();
    let name = url.strip_prefix("memory://").unwrap();
    let options = DialOptions {
        connection_name: "test".to_owned(),
        step_timeout: Duration::from_secs(30),
        body_max: None,
        publishes: true,
    };
    MemoryTransport::new(name).unwrap().dial(options).await.unwrap()
}

fn queue(name: &str) -> QueueSpec {
    QueueSpec {
        name: name.to_owned(),
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: Headers::new(),
    }
}

fn with(mut queue: QueueSpec, name: &str, value: impl Into<HeaderValue>) -> QueueSpec {
    queue.arguments.insert(name.to_owned(), value.into());
    queue
}

fn to(queue: &str, body: &str) -> Outgoing {
    Outgoing {
        exchange: "".into(),
        routing_key: queue.into(),
        mandatory: true,
        is_copy: false,
        properties: Properties {
            delivery_mode: Some(Properties::PERSISTENT),
            ..Properties::default()
        },
        body: Bytes::copy_from_slice(body.as_bytes()),
    }
}

fn hand_over(
    link: &Arc<dyn Link>,
    message: Outgoing,
) -> oneshot::Receiver<Result<(), PublishFailure>> {
    let (sender, verdict) = oneshot::channel();
    let answer = ConfirmSender { sender, permit: None };
    link.publish(Publish::new(Arc::new(message), answer));
    verdict
}

async fn publish(link: &Arc<dyn Link>, message: Outgoing) {
    hand_over(link, message).await.unwrap().unwrap();
}

async fn consume(link: &Arc<dyn Link>, queue: &str, prefetch: u16) -> Box<dyn ConsumeChannel> {
    let subscription = Subscription {
        queue: queue.to_owned(),
        prefetch,
        exclusive: false,
        arguments: Headers::new(),
    };
    link.subscribe(subscription).await.unwrap()
}

async fn next(channel: &mut Box<dyn ConsumeChannel>) -> ConsumeEvent {
    let next = poll_fn(|context| channel.poll_next(context));
    tokio::time::timeout(Duration::from_hours(48), next).await.expect("nothing came")
}

async fn delivery(channel: &mut Box<dyn ConsumeChannel>) -> Delivery {
    match next(channel).await {
        ConsumeEvent::Delivery(delivery) => delivery,
        ConsumeEvent::Ended(end) => panic!("the subscription ended: {end:?}"),
    }
}

fn bodies(broker: &MemoryBroker, queue: &str) -> Vec<String> {
    let messages = broker.queue(queue).unwrap();
    messages.iter().map(|m| String::from_utf8(m.body().to_vec()).unwrap()).collect()
}

// promise: BX-10
#[tokio::test(start_paused = true)]
async fn day_long_ttl_expires_under_paused_clock() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&queue("orders")).await.unwrap();
    let waiting = with(queue("orders.wait"), "x-message-ttl", 86_400_000);
    let waiting = with(waiting, "x-dead-letter-exchange", "");
    let waiting = with(waiting, "x-dead-letter-routing-key", "orders");
    link.declare_queue(&waiting).await.unwrap();
    let mut consumer = consume(&link, "orders", 1).await;

    let started = Instant::now();
    publish(&link, to("orders.wait", "o-1")).await;
    let delivery = delivery(&mut consumer).await;

    assert_eq!(delivery.body, "o-1");
    let waited = started.elapsed();
    assert!(waited >= Duration::from_hours(24) && waited < Duration::from_hours(25), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn earlier_ttl_fires_before_later_one() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&queue("due")).await.unwrap();
    for (name, ttl) in [("slow", 60_000), ("quick", 1_000)] {
        let waiting = with(queue(name), "x-message-ttl", ttl);
        let waiting = with(waiting, "x-dead-letter-exchange", "");
        let waiting = with(waiting, "x-dead-letter-routing-key", "due");
        link.declare_queue(&waiting).await.unwrap();
    }
    let mut consumer = consume(&link, "due", 10).await;
    let started = Instant::now();
    publish(&link, to("slow", "slow")).await;
    tokio::task::yield_now().await;
    publish(&link, to("quick", "quick")).await;

    assert_eq!(delivery(&mut consumer).await.body, "quick");
    assert_eq!(started.elapsed().as_secs(), 1);
    assert_eq!(delivery(&mut consumer).await.body, "slow");
    assert_eq!(started.elapsed().as_secs(), 60);
}

#[tokio::test]
async fn named_broker_lives_while_referenced() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&queue("orders")).await.unwrap();
    let name = broker.url().strip_prefix("memory://").unwrap().to_owned();
    assert_eq!(MemoryBroker::named(&name).queues().len(), 1);

    drop(broker);
    assert_eq!(MemoryBroker::named(&name).queues().len(), 1, "the link holds it");
    drop(link);
    assert_eq!(MemoryBroker::named(&name).queues().len(), 0);
}

#[tokio::test]
async fn dropping_broker_stops_timer_task() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&with(queue("waiting"), "x-message-ttl", 60_000)).await.unwrap();
    publish(&link, to("waiting", "w")).await;
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    assert_eq!(tasks(), 1, "the broker's timer");

    drop((broker, link));
    testkit::eventually("the timer is gone", Duration::from_secs(5), async || tasks() == 0).await;
}

#[tokio::test]
async fn ttl_expiry_survives_runtime_change() {
    let broker = MemoryBroker::new();
    let other = broker.clone();
    tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let link = dial(&other).await;
            link.declare_queue(&with(queue("waiting"), "x-message-ttl", 50)).await.unwrap();
            publish(&link, to("waiting", "first")).await;
        });
    })
    .await
    .unwrap();

    let link = dial(&broker).await;
    let dead = with(queue("again"), "x-message-ttl", 50);
    let dead = with(dead, "x-dead-letter-exchange", "");
    let dead = with(dead, "x-dead-letter-routing-key", "due");
    link.declare_queue(&dead).await.unwrap();
    link.declare_queue(&queue("due")).await.unwrap();
    let mut consumer = consume(&link, "due", 1).await;
    let started = Instant::now();
    publish(&link, to("again", "second")).await;
    let arrived = tokio::time::timeout(Duration::from_secs(5), delivery(&mut consumer)).await;
    assert_eq!(arrived.unwrap().body, "second");
    // Looking at the deadline is what gives it, not the look that the bound's end causes.
    assert!(started.elapsed() < Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn blocked_broker_confirms_after_unblock() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&queue("orders")).await.unwrap();
    broker.block("low on memory");
    assert_eq!(*link.state().borrow(), LinkState::Open, "it has not published yet");

    let mut first = hand_over(&link, to("orders", "1"));
    let second = hand_over(&link, to("orders", "2"));
    let state = link.state().borrow().clone();
    assert_matches!(state, LinkState::Blocked { reason, .. } if reason == "low on memory");
    assert!(tokio::time::timeout(Duration::from_secs(3_600), &mut first).await.is_err());
    assert_eq!(bodies(&broker, "orders"), [""; 0]);
    let question = link.inspect_queue("orders").await.unwrap_err();
    assert_eq!(question.kind(), ErrorKind::Timeout, "a blocked connection is not read");

    broker.unblock();
    first.await.unwrap().unwrap();
    second.await.unwrap().unwrap();
    assert_eq!(*link.state().borrow(), LinkState::Open);
    assert_eq!(bodies(&broker, "orders"), ["1", "2"]);
}

#[tokio::test]
async fn link_lost_while_blocked_leaves_publish_in_doubt() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&queue("orders")).await.unwrap();
    broker.block("low on disk");
    let verdict = hand_over(&link, to("orders", "1"));
    broker.drop_connections();
    let verdict = verdict.await.unwrap();
    assert_matches!(verdict, Err(PublishFailure::Lost { written: true, .. }));
    assert_matches!(*link.state().borrow(), LinkState::Ended(_));
}

#[tokio::test]
async fn drop_connections_keeps_non_exclusive_queues() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&queue("durable")).await.unwrap();
    link.declare_queue(&QueueSpec { durable: false, ..queue("transient") }).await.unwrap();
    link.declare_queue(&QueueSpec { exclusive: true, ..queue("mine") }).await.unwrap();
    publish(&link, to("durable", "1")).await;
    publish(&link, to("durable", "2")).await;
    let mut consumer = consume(&link, "durable", 1).await;
    delivery(&mut consumer).await;

    broker.drop_connections();
    let end = next(&mut consumer).await;
    assert_matches!(end, ConsumeEvent::Ended(ConsumeEnd::Lost(_)));
    assert_eq!(bodies(&broker, "durable"), ["1", "2"]);
    assert!(broker.queue("durable").unwrap()[0].is_redelivered());
    let names: Vec<_> = broker.queues().into_iter().map(|queue| queue.name).collect();
    assert_eq!(names, ["durable", "transient"]);
}

#[tokio::test]
async fn restart_keeps_only_durable_state() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&queue("durable")).await.unwrap();
    link.declare_queue(&QueueSpec { durable: false, ..queue("transient") }).await.unwrap();
    let exchange = ExchangeSpec {
        name: "passing".to_owned(),
        kind: ExchangeType::Fanout,
        durable: false,
        auto_delete: false,
        internal: false,
        arguments: Headers::new(),
    };
    link.declare_exchange(&exchange).await.unwrap();
    publish(&link, to("durable", "kept")).await;
    let mut transient = to("durable", "lost");
    transient.properties.delivery_mode = Some(Properties::TRANSIENT);
    publish(&link, transient).await;

    broker.restart();
    assert_eq!(bodies(&broker, "durable"), ["kept"]);
    assert!(broker.queue("transient").is_none());
    let link = dial(&broker).await;
    assert!(!link.exchange_exists("passing").await.unwrap());
}

#[tokio::test]
async fn published_messages_can_be_inspected() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&queue("orders")).await.unwrap();
    let mut message = to("orders", "{}");
    message.properties.content_type = Some("application/json".into());
    message.properties.headers.insert("x-tenant".to_owned(), "acme".into());
    publish(&link, message).await;
    hand_over(&link, to("nowhere", "{}")).await.unwrap().unwrap_err();

    let published = broker.published();
    assert_eq!(published.len(), 2);
    assert_eq!(published[0].routing_key(), "orders");
    assert_eq!(published[0].content_type(), Some("application/json"));
    assert_eq!(published[0].headers()["x-tenant"].as_str(), Some("acme"));
    assert!(published[0].is_routed() && published[0].is_persistent());
    assert!(!published[1].is_routed());
}

#[test]
fn invalid_memory_broker_name_is_rejected() {
    for name in ["", "a/b", "a?x=1", "user@a"] {
        assert_eq!(MemoryTransport::new(name).unwrap_err().kind(), ErrorKind::Config);
    }
}
