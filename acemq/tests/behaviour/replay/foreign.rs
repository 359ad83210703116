//! Dead letters from other clients and from the broker.

use acemq::{HandlerError, Message, Queue, RetryPolicy};
use lapin::{
    BasicProperties, Connection, ConnectionProperties,
    options::{BasicGetOptions, BasicPublishOptions, BasicRejectOptions},
    types::{AMQPValue, FieldTable, LongString},
};
use testkit::eventually;

use crate::{
    consumer::fixture::{AnyBytes, Fixture, SOON, next, recorder},
    support::Broker,
};

fn table<const N: usize>(entries: [(&str, AMQPValue); N]) -> FieldTable {
    let mut table = FieldTable::default();
    for (name, value) in entries {
        table.insert(name.into(), value);
    }
    table
}

fn text(text: &str) -> AMQPValue {
    AMQPValue::LongString(LongString::from(text))
}

/// Publishes like a third-party client.
async fn publish(url: &str, exchange: &str, key: &str, properties: BasicProperties) {
    let connection = Connection::connect(url, ConnectionProperties::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.confirm_select(Default::default()).await.unwrap();
    let options = BasicPublishOptions { mandatory: true, ..Default::default() };
    let sent = channel.basic_publish(exchange.into(), key.into(), options, b"{}", properties);
    assert!(sent.await.unwrap().await.unwrap().is_ack());
    connection.close(200, "OK".into()).await.unwrap();
}

async fn on_rabbitmq<F: Future<Output = ()>>(behaviour: impl Fn(Broker) -> F) {
    for url in [testkit::amqp_url(), testkit::amqp4_url()] {
        let broker = Broker::rabbitmq(url);
        broker.run(&behaviour).await;
    }
}

// promise: RT-4
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn broker_dead_letter_replays_with_original_type() {
    on_rabbitmq(|broker| async move {
        let fixture = Fixture::new(&broker).await;
        publish(&broker.url, "", &fixture.queue, BasicProperties::default()).await;
        let connection =
            Connection::connect(&broker.url, ConnectionProperties::default()).await.unwrap();
        let channel = connection.create_channel().await.unwrap();
        fixture.eventually_ready(&fixture.queue, 1).await;
        let got = channel.basic_get((&*fixture.queue).into(), BasicGetOptions::default());
        let got = got.await.unwrap().unwrap();
        got.delivery.reject(BasicRejectOptions { requeue: false }).await.unwrap();
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        connection.close(200, "OK".into()).await.unwrap();

        let letters = fixture.mq.peek(fixture.dead_letters()).messages().await.unwrap();
        assert_eq!(letters[0].reason(), Some("rejected"));
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        assert_eq!(fixture.mq.replay(&*fixture.queue).await.unwrap().moved, 1);
        let moved = fixture.take(&fixture.queue).await;
        assert_eq!(moved.attempt(), 1);
        assert_eq!(moved.envelope().message_type(), fixture.queue);
        assert_eq!(moved.envelope().replayed().count, 1);
        assert!(!moved.headers().contains_key("x-death"));
        assert_eq!(&moved.body()[..], b"{}");
        fixture.mq.close().await.unwrap();
    })
    .await;
}

// promise: RT-4
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn malformed_headers_do_not_block_replay() {
    on_rabbitmq(|broker| async move {
        let fixture = Fixture::new(&broker).await;
        let odd = table([
            ("x-acemq-attempt", text("many")),
            ("x-acemq-version", AMQPValue::Boolean(true)),
            ("x-acemq-first-seen", text("yesterday")),
            ("x-acemq-error", AMQPValue::FieldTable(FieldTable::default())),
            ("x-acemq-replay-count", AMQPValue::ShortInt(4)),
            ("acemq-replayed-at", AMQPValue::Timestamp(7)),
            ("x-death", text("of natural causes")),
            ("CC", AMQPValue::LongLongInt(1)),
            ("mine", AMQPValue::Void),
        ]);
        let properties = BasicProperties::default()
            .with_headers(odd)
            .with_message_id("id-1".into())
            .with_expiration("86400000".into())
            .with_priority(3)
            .with_correlation_id("c".into());
        // The broker itself refuses an invalid CC header.
        let mut headers = properties.headers().clone().unwrap().inner().clone();
        headers.remove("CC");
        let properties = properties.with_headers(FieldTable::from(headers));
        publish(&broker.url, "", &fixture.dead_letters(), properties).await;
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;

        assert_eq!(
            fixture.mq.replay(&*fixture.queue).await.unwrap().to_string(),
            "moved 1, skipped 0 (drained)"
        );
        let wire = crate::support::wire::take_one(&broker, &fixture.queue).await;
        assert_eq!(wire.properties["message-id"], "id-1");
        assert_eq!(wire.properties["priority"], "3");
        assert_eq!(wire.properties["correlation-id"], "c");
        assert!(!wire.properties.contains_key("expiration"));
        assert!(
            !wire.headers.contains_key("x-death") && !wire.headers.contains_key("x-acemq-error")
        );
        assert!(
            wire.headers.contains_key("mine") && wire.headers.contains_key("x-acemq-first-seen")
        );
        assert_eq!(wire.headers["x-acemq-attempt"], "LongInt(1)");
        assert_eq!(wire.headers["acemq-replay-count"], "LongInt(5)");
        fixture.mq.close().await.unwrap();
    })
    .await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn replayed_foreign_message_gets_stable_id() {
    on_rabbitmq(|broker| async move {
        let fixture = Fixture::new(&broker).await;
        publish(&broker.url, "", &fixture.dead_letters(), BasicProperties::default()).await;
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        assert_eq!(fixture.mq.replay(&*fixture.queue).await.unwrap().moved, 1);
        let (record, mut seen) = recorder();
        let fails_once = {
            let failed = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
            move |message: Message<bytes::Bytes>| {
                let first = !failed.swap(true, std::sync::atomic::Ordering::SeqCst);
                let recorded = record(message);
                async move {
                    recorded.await?;
                    if first { Err(HandlerError::from("once")) } else { Ok(()) }
                }
            }
        };
        let policy = RetryPolicy::fixed(2, std::time::Duration::from_millis(5));
        let consumer = fixture.mq.consumer(&*fixture.queue).codec(AnyBytes).retry(policy);
        let consumer = consumer.start(fails_once).await.unwrap();
        let (first, second) = (next(&mut seen).await, next(&mut seen).await);
        assert_eq!(first.id(), second.id());
        eventually("it is handled", SOON, async || consumer.counters().acknowledged == 1).await;
        fixture.mq.close().await.unwrap();
    })
    .await;
}

// promise: RT-4
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn replay_reads_from_quorum_queue() {
    on_rabbitmq(|broker| async move {
        let fixture = Fixture::new(&broker).await;
        let source = broker.name("dead");
        fixture.mq.declare_queue(&Queue::new(&*source)).await.unwrap();
        super::fill(&fixture.mq, &source, 0..600).await;
        fixture.eventually_ready(&source, 600).await;
        let outcome = fixture
            .mq
            .replay(&*fixture.queue)
            .out_of(&*source)
            .allow_requeue()
            .filter(|message| super::number(message.body()).is_multiple_of(2))
            .await
            .unwrap();
        assert_eq!(outcome.to_string(), "moved 300, skipped 300 (drained)");
        fixture.eventually_ready(&source, 300).await;
        fixture.eventually_ready(&fixture.queue, 300).await;
        let rest = fixture.mq.replay(&*fixture.queue).out_of(&*source).await.unwrap();
        assert_eq!(rest.to_string(), "moved 300, skipped 0 (drained)");
        fixture.eventually_ready(&fixture.queue, 600).await;
        let odd: Vec<u32> = (0..600).filter(|number| number % 2 == 1).collect();
        // Messages from several windows may be requeued in any window order.
        let mut moved = super::numbers(&broker, &fixture.queue).await.split_off(300);
        moved.sort_unstable();
        assert_eq!(moved, odd);
        fixture.mq.close().await.unwrap();
    })
    .await;
}

/// Python and Ruby copy every header, also those about an earlier wait.
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn copy_of_another_library_shows_no_time_or_reason_of_an_earlier_wait() {
    on_rabbitmq(|broker| async move {
        let fixture = Fixture::new(&broker).await;
        let delay_queue = format!("{}.retry.1h", fixture.queue);
        broker.leaves(delay_queue.clone());
        fixture.mq.declare_queue(&Queue::new(&*delay_queue).classic()).await.unwrap();
        let death = table([
            ("queue", text(&format!("{}.retry.5s", fixture.queue))),
            ("reason", text("expired")),
            ("time", AMQPValue::Timestamp(6)),
        ]);
        let theirs =
            table([("x-death", AMQPValue::FieldArray(vec![AMQPValue::FieldTable(death)].into()))]);
        let mut ours = theirs.clone();
        ours.insert("x-acemq-failed-at".into(), AMQPValue::LongLongInt(1_000));
        ours.insert("x-acemq-retry-at".into(), AMQPValue::LongLongInt(6_000));
        ours.insert("x-acemq-retry-reason".into(), text("the first failure"));
        let dead_letters = fixture.dead_letters();
        for (queue, reason) in [(&dead_letters, Some("the last failure")), (&delay_queue, None)] {
            for mut headers in [theirs.clone(), ours.clone()] {
                if let Some(reason) = reason {
                    headers.insert("x-acemq-error".into(), text(reason));
                }
                let properties = BasicProperties::default().with_headers(headers);
                publish(&broker.url, "", queue, properties).await;
            }
            fixture.eventually_ready(queue, 2).await;
            let copies = fixture.mq.peek(queue).messages().await.unwrap();
            let shown = copies.iter().map(|it| (it.failed_at(), it.retry_at(), it.reason()));
            assert_eq!(Vec::from_iter(shown), [(None, None, reason); 2], "{queue}");
        }
        fixture.mq.close().await.unwrap();
    })
    .await;
}
