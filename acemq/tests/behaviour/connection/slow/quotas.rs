//! A broker with the channel and size limits of a managed service.

use std::time::Duration;

use acemq::{
    Client, Consumer, ErrorKind, HandlerError, Message, OutboxRelay, Queue, RetryPolicy,
    connection::{ConnectionEvents, ConnectionState},
    consume::ConsumerState,
    health::HealthStatus,
    outbox::MemoryOutboxStore,
};
use futures_util::FutureExt as _;
use testkit::{BrokerOptions, BrokerVersion, Node, Proxy, eventually, unique};

use crate::{
    consumer::fixture::{Fixture, SOON, next, recorder},
    on_every_broker,
    support::Broker,
};

const MAX_MESSAGE_SIZE: usize = 512 * 1024;

async fn node() -> Node {
    let config = format!("max_message_size = {MAX_MESSAGE_SIZE}");
    Node::shared(BrokerOptions { version: BrokerVersion::V4, config, ..BrokerOptions::default() })
        .await
}

/// The broker counts channels asynchronously.
async fn eventually_counts(node: &Node, user: &str, channels: usize) {
    let count =
        format!("rabbit_channel_tracking:count_tracked_items_in({{user, <<\"{user}\">>}}).");
    eventually(&format!("the broker counts {channels} channels"), SOON, async || {
        node.ctl(&["eval", &count]).await.trim() == channels.to_string()
    })
    .await;
}

/// Counts the connections that were lost to a channel limit since the last call.
fn refusals(events: &mut ConnectionEvents) -> usize {
    std::iter::from_fn(|| events.next().now_or_never().flatten())
        .filter(|event| matches!(&event.state, ConnectionState::Lost(why) if why.contains("530")))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn channel_limit_refuses_only_the_consumers_that_do_not_fit() {
    const FIT: usize = 10;
    let node = node().await;
    let user = node.add_user().await;
    node.ctl(&["set_permissions", &user, ".*", ".*", ".*"]).await;
    // One more for publishing.
    node.ctl(&["set_user_limits", &user, &format!(r#"{{"max-channels": {}}}"#, FIT + 1)]).await;
    let admin = acemq::connect(node.url()).await.unwrap();
    let queues: Vec<_> = (0..FIT + 3).map(|_| unique("orders")).collect();
    for queue in &queues {
        admin.declare_queue(&Queue::new(&**queue).classic().dead_letters()).await.unwrap();
    }
    let mut proxy = Proxy::in_front_of(&node.url()).await;
    let url = proxy.url_for(&node.url()).replace("guest:guest", &format!("{user}:secret"));
    let mq = acemq::connect(url).await.unwrap();
    let mut events = mq.events();
    let (record, mut seen) = recorder::<String>();
    let start = |queue: &str| mq.consumer::<String>(queue).prefetch(50).start(record.clone());
    let mut all_receive = async |consumers: &[Consumer]| {
        for consumer in consumers {
            admin.send_to_queue(consumer.queue(), consumer.queue()).await.unwrap();
            // A message whose ack was lost with the connection comes again.
            while next(&mut seen).await.payload() != consumer.queue() {}
            assert_eq!(consumer.state(), ConsumerState::Receiving);
        }
    };
    let mut consumers = Vec::new();
    for queue in &queues[..FIT] {
        consumers.push(start(queue).await.unwrap());
    }

    // Recovering, probing and closing need no spare channel.
    proxy.cut().await;
    eventually_counts(&node, &user, 0).await;
    proxy.restore().await;
    all_receive(&consumers).await;
    eventually("it is healthy", SOON, async || mq.health().await.status == HealthStatus::Up).await;
    consumers.pop().unwrap().close().await.unwrap();
    eventually_counts(&node, &user, FIT).await;
    consumers.push(start(&queues[FIT - 1]).await.unwrap());
    assert_eq!(refusals(&mut events), 0);

    for queue in &queues[FIT..] {
        let error = start(queue).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::LimitReached, "{error}");
        assert!(error.to_string().contains("max-channels"), "{error}");
    }
    all_receive(&consumers).await;
    assert!((1..=2).contains(&refusals(&mut events)));
    mq.close().await.unwrap();
    admin.close().await.unwrap();
}

/// Relays 495 records and 5 oversized ones, and returns the number of duplicates.
async fn relay_with_oversized_records(mq: &Client) -> u64 {
    let (queue, outbox) = (unique("orders"), MemoryOutboxStore::new());
    mq.declare_queue(&Queue::new(&*queue).classic()).await.unwrap();
    let publisher = mq.publisher::<String>("", &*queue);
    for number in 0..500 {
        let payload = "x".repeat(if number % 100 == 50 { MAX_MESSAGE_SIZE } else { 1 });
        outbox.add(&publisher.record(&payload).await.unwrap());
    }
    OutboxRelay::builder(mq, outbox).build().drain().await.unwrap();
    mq.purge_queue(&queue).await.unwrap() - 495
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn max_message_size_is_learned_from_the_first_refusal() {
    let node = node().await;
    let mq = acemq::connect(node.url()).await.unwrap();
    assert!(relay_with_oversized_records(&mq).await <= 50, "only those before the first refusal");
    assert_eq!(relay_with_oversized_records(&mq).await, 0);

    let fixture = Fixture::new(&Broker::rabbitmq(node.url())).await;
    // The quotes make it two bytes longer.
    mq.send_to_queue(&fixture.queue, &"x".repeat(MAX_MESSAGE_SIZE - 2)).await.unwrap();
    let error =
        mq.send_to_queue(&fixture.queue, &"x".repeat(MAX_MESSAGE_SIZE - 1)).await.unwrap_err();
    assert_eq!((error.kind(), error.may_have_been_published()), (ErrorKind::TooLarge, false));
    assert!(error.to_string().contains("limit is 524288"), "{error}");
    mq.close().await.unwrap();
    fixture.mq.close().await.unwrap();
}

on_every_broker! {
    async fn message_over_largest_body_is_retried_dead_lettered_and_replayed(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let mq = acemq::connect(&*broker.url).largest_body(1_000).await.unwrap();
        fixture.send(&"x".repeat(2_000)).await;
        let fails = async |_: Message<String>| Err::<(), _>(HandlerError::from("on purpose"));
        let builder = mq.consumer::<String>(&*fixture.queue);
        let consumer = builder.retry(RetryPolicy::fixed(2, Duration::ZERO)).start(fails).await.unwrap();
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        consumer.close().await.unwrap();
        assert_eq!(consumer.counters().retried, 1);
        assert_eq!(mq.replay(&*fixture.queue).await.unwrap().moved, 1);
        fixture.eventually_ready(&fixture.queue, 1).await;
        mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}
