//! Deliveries that the normal path cannot settle.

use std::sync::atomic::{AtomicBool, Ordering};

use acemq::{HandlerError, Message, RetryPolicy};
use lapin::{
    BasicProperties, Connection, ConnectionProperties,
    options::BasicPublishOptions,
    types::{AMQPValue, FieldTable},
};
use tracing::{Subscriber, span};
use tracing_subscriber::{Layer, layer::Context, prelude::*};

use super::fixture::{Fixture, next, recorder, settled};
use crate::support::Broker;

/// Publishes like a third-party client, with one header and no envelope.
async fn send_with_header(url: &str, queue: &str, name: &str, bytes: usize) {
    let connection = Connection::connect(url, ConnectionProperties::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.confirm_select(Default::default()).await.unwrap();
    let mut headers = FieldTable::default();
    headers.insert(name.into(), AMQPValue::LongString("x".repeat(bytes).into()));
    let properties = BasicProperties::default().with_headers(headers);
    let options = BasicPublishOptions::default();
    let sent = channel.basic_publish("".into(), queue.into(), options, b"\"o-1\"", properties);
    assert!(sent.await.unwrap().await.unwrap().is_ack());
    connection.close(200, "".into()).await.unwrap();
}

// promise: RT-3
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn copy_exceeding_frame_max_is_dead_lettered() {
    // A copy would repeat the id as the correlation id. The other header fills the frame.
    let cases = [
        ("x-acemq-id", 70_000, 3, true),
        ("x-acemq-id", 70_000, 1, true),
        ("big", 130_960, 3, false),
    ];
    for (_, url) in testkit::brokers() {
        let behaviour = |broker: Broker| async move {
            for (name, bytes, attempts, is_kept) in cases {
                let fixture = Fixture::new(&broker).await;
                let _failing = fixture
                    .mq
                    .consumer::<String>(&*fixture.queue)
                    .retry(RetryPolicy::fixed(attempts, std::time::Duration::ZERO))
                    .start(async |_: Message<String>| Err::<(), _>(HandlerError::from("no bank")))
                    .await
                    .unwrap();
                send_with_header(&broker.url, &fixture.queue, name, bytes).await;

                let (record, mut seen) = recorder::<String>();
                let reader = fixture.mq.consumer::<String>(fixture.dead_letters()).declare(false);
                let _reader = reader.start(record).await.unwrap();
                let dead = next(&mut seen).await;
                let reason = dead.envelope().error().unwrap();
                assert_eq!(dead.payload(), "o-1");
                assert!(reason.contains("too large") && reason.ends_with("no bank"), "{reason}");
                assert_eq!(reason.contains(&format!("{name:?} is left out")), !is_kept, "{reason}");
                assert_eq!(dead.id().len() == bytes, is_kept);
                fixture.mq.close().await.unwrap();
            }
        };
        Broker::rabbitmq(url).run(behaviour).await;
    }
}

/// Panics at the span of the first delivery.
struct Panics(AtomicBool);

impl<S: Subscriber> Layer<S> for Panics {
    fn on_new_span(&self, span: &span::Attributes<'_>, _: &span::Id, _: Context<'_, S>) {
        if span.metadata().name() == "consume" {
            assert!(self.0.swap(true, Ordering::SeqCst), "as asked for");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn panic_before_handler_keeps_delivery_and_order() {
    for (is_ordered, expected) in [(false, ["o-2", "o-1"]), (true, ["o-1", "o-2"])] {
        let subscriber = tracing_subscriber::registry().with(Panics(AtomicBool::new(false)));
        let _guard = testkit::logs::to_this_thread(subscriber);
        let fixture = Fixture::new(&Broker::memory()).await;
        fixture.send("o-1").await;
        fixture.send("o-2").await;
        let (record, mut seen) = recorder::<String>();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let builder =
            if is_ordered { builder.assume_single_consumer().ordered_by_key() } else { builder };
        let consumer = builder.start(record).await.unwrap();
        for order in expected {
            assert_eq!(next(&mut seen).await.payload(), order);
        }
        settled(&consumer, 2).await;
        fixture.mq.close().await.unwrap();
    }
}
