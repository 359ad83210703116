//! What Spring and Watermill services send by default. pika sends the same bytes.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Client, Consumer, ConsumerBuilder, Exchange, HandlerError, Message, RetryPolicy, Subscribe,
    Topology,
    consume::{OnFailure, Router},
    idempotency::MemoryIdempotencyStore,
};
use serde::Deserialize;
use serde_json::{Value, json};
use testkit::eventually;

use super::peer::Peer;
use crate::{
    consumer::fixture::SOON,
    support::{Broker, metrics::Metrics},
};

const PLACED: &str = "order.placed";
const PAID: &str = "order.paid";
const ORDER: &str = r#"{"order": "o-1", "items": 2}"#;
const WITHOUT_ID: &str = "acemq.consume.without.id.total";

type Handled = Arc<Mutex<Vec<&'static str>>>;

#[derive(Deserialize)]
struct Order {
    #[serde(rename = "items")]
    _items: u32,
}

#[derive(Deserialize)]
struct Numbered {
    order: String,
}

/// A service with an inbox, and its neighbour.
struct Shop {
    mq: Client,
    exchange: String,
    queue: String,
    inbox: MemoryIdempotencyStore,
    handled: Handled,
    neighbour: Peer,
}

/// Runs on one thread, which then has all logs and metrics.
async fn in_shop(test: impl AsyncFnOnce(Shop)) {
    let broker = Broker::rabbitmq(testkit::amqp4_url());
    let neighbour = Peer::pika(&broker);
    let shop = Shop {
        mq: broker.client().await,
        exchange: broker.exchange("orders"),
        queue: broker.name("billing"),
        inbox: MemoryIdempotencyStore::new(),
        handled: Handled::default(),
        neighbour,
    };
    broker.leaves(format!("{}.retry.quorum.2m", shop.queue));
    broker.run(|_| test(shop)).await;
}

/// The header `first` makes the first attempt fail, or dead-letters the message until its replay.
fn check<T>(message: &Message<T>) -> Result<(), HandlerError> {
    match message.header("first").and_then(|first| first.as_str()) {
        Some("fails") if message.attempt() == 1 => Err(HandlerError::from("not yet")),
        Some("dies") if message.envelope().replayed().count == 0 => {
            Err(HandlerError::from(acemq::fatal("no")))
        }
        _ => Ok(()),
    }
}

impl Shop {
    /// Only the handler of `order.placed` needs the field `items`.
    fn subscribe(&self, events: &[&'static str]) -> Subscribe<Handled> {
        let mut router = Router::with_state(Arc::clone(&self.handled));
        for &event in events {
            router = match event {
                PLACED => {
                    router.on(event, move |handled: Handled, message: Message<Order>| async move {
                        check(&message).map(|()| handled.lock().unwrap().push(event))
                    })
                }
                _ => {
                    router.on(event, move |handled: Handled, message: Message<Value>| async move {
                        check(&message).map(|()| handled.lock().unwrap().push(event))
                    })
                }
            };
        }
        let inbox = self.inbox.clone();
        self.mq.subscribe(&self.queue, router).consumer(|consumer| consumer.idempotent(inbox))
    }

    async fn bound(&self, subscribe: Subscribe<Handled>) -> Consumer {
        let consumer = subscribe.await.unwrap();
        self.bind().await;
        consumer
    }

    async fn bind(&self) {
        let exchange = Exchange::topic(&*self.exchange);
        let topology = Topology::from(exchange).bind(&*self.queue, &*self.exchange, "#");
        self.mq.declare(&topology).await.unwrap();
    }

    async fn start(&self, events: &[&'static str]) -> Consumer {
        let retry = RetryPolicy::fixed(2, Duration::from_millis(1));
        self.bound(self.subscribe(events).retry(retry)).await
    }

    async fn publish(&mut self, key: &str, text: &str, mut properties: Value) {
        properties["content_type"] = "application/json".into();
        let message = json!({ "exchange": self.exchange, "key": key, "text": text, "properties": properties });
        self.neighbour.ask("publish", message).await;
    }

    async fn reasons(&self, suffix: &str, count: u64) -> Vec<String> {
        let queue = format!("{}{suffix}", self.queue);
        let are_there = async || self.mq.inspect_queue(&queue).await.unwrap().unwrap().messages;
        eventually("they are set aside", SOON, async || are_there().await == count).await;
        let messages = self.mq.peek(&*queue).messages().await.unwrap();
        messages.iter().map(|message| message.reason().unwrap().to_owned()).collect()
    }

    fn handled(&self) -> Vec<&'static str> {
        self.handled.lock().unwrap().clone()
    }
}

/// Waits until this many messages are acknowledged or parked. Returns the duplicates and the parked.
async fn settled(consumer: &Consumer, count: u64) -> (u64, u64) {
    let is_settled =
        async || consumer.counters().acknowledged + consumer.counters().parked == count;
    eventually("the messages are settled", SOON, is_settled).await;
    (consumer.counters().duplicates, consumer.counters().parked)
}

fn with_acemq_type(id: &str, message_type: &str) -> Value {
    json!({ "message_id": id, "headers": { "x-acemq-id": id, "x-acemq-type": message_type } })
}

// promise: ID-29
#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn event_with_copied_id_is_parked_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        let consumer = shop.start(&[PLACED, PAID]).await;
        let class = |id| json!({ "message_id": id, "type": "com.shop.OrderPlaced" });
        for (placed, paid) in [
            // Spring Integration copies the properties, and Spring Cloud Stream the headers too.
            (with_acemq_type("a", PLACED), json!({ "message_id": "a" })),
            (with_acemq_type("b", PLACED), with_acemq_type("b", PLACED)),
            (with_acemq_type("c", PLACED), with_acemq_type("c", PLACED)),
            (json!({ "message_id": "d" }), json!({ "message_id": "d" })),
            (class("e"), class("e")),
        ] {
            shop.publish(PLACED, ORDER, placed).await;
            shop.publish(PAID, ORDER, paid).await;
        }
        assert_eq!(settled(&consumer, 10).await, (0, 5));
        assert_eq!(shop.handled(), [PLACED; 5]);
        for reason in shop.reasons(".parked", 5).await {
            for part in [PLACED, PAID, "copied", "a new id"] {
                assert!(reason.contains(part), "{reason}");
            }
        }
    })
    .await;
}

// promise: ID-29
#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn copied_type_hides_no_event_and_halts_no_key_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        let consumer = shop.bound(shop.subscribe(&[PLACED, PAID]).ordered()).await;
        // The payment does not decode as the type that it has copied.
        shop.publish(PLACED, ORDER, with_acemq_type("a", PLACED)).await;
        shop.publish(PAID, r#"{"cents": 5}"#, with_acemq_type("a", PLACED)).await;
        // The payment overtakes its order.
        shop.publish(PAID, ORDER, with_acemq_type("b", PLACED)).await;
        shop.publish(PLACED, ORDER, with_acemq_type("b", PLACED)).await;
        assert_eq!(settled(&consumer, 4).await, (0, 2));
        assert_eq!(shop.handled(), [PLACED; 2]);
        assert!(shop.reasons(".parked", 2).await.iter().all(|reason| reason.contains("copied")));
    })
    .await;
}

// promise: ID-29
#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn copied_type_with_new_id_reaches_no_handler_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        let without_inbox = Router::with_state(Arc::clone(&shop.handled)).ignore(PAID).on(
            PLACED,
            async |handled: Handled, _: Message<Value>| {
                handled.lock().unwrap().push(PLACED);
                anyhow::Ok(())
            },
        );
        let subscriptions =
            [shop.subscribe(&[PLACED, PAID]), shop.mq.subscribe(&shop.queue, without_inbox)];
        for (id, subscribe) in ["a", "b"].into_iter().zip(subscriptions) {
            let consumer = shop.bound(subscribe).await;
            shop.publish(PAID, ORDER, with_acemq_type(id, PLACED)).await;
            assert_eq!(settled(&consumer, 1).await, (0, 1));
            consumer.close().await.unwrap();
        }
        assert_eq!(shop.handled(), [""; 0]);
    })
    .await;
}

// promise: ID-29
#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn duplicate_is_skipped_after_retry_replay_or_rename_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        const V2: &str = "order.placed.v2";
        let consumer = shop.start(&[PLACED, PAID, V2]).await;
        let messages = [
            (PAID, json!({ "message_id": "a", "headers": { "first": "fails" } })),
            (PAID, json!({ "message_id": "b", "headers": { "first": "dies" } })),
            // Their publisher sets another type on purpose.
            ("order.opened", with_acemq_type("c", V2)),
            ("eu.placed", with_acemq_type("d", V2)),
        ];
        for (key, properties) in messages.clone() {
            shop.publish(key, ORDER, properties).await;
        }
        shop.reasons(".dlq", 1).await;
        eventually("it is replayed", SOON, async || {
            shop.mq.replay(&*shop.queue).await.unwrap().moved == 1
        })
        .await;
        assert_eq!(settled(&consumer, 4).await, (0, 0));
        for (key, properties) in messages {
            shop.publish(key, ORDER, properties).await;
        }
        shop.publish("us.placed", ORDER, with_acemq_type("d", V2)).await;
        // Its type is another, although its routing key is the same.
        shop.publish("order.opened", ORDER, with_acemq_type("c", PLACED)).await;
        assert_eq!(settled(&consumer, 10).await, (5, 1));
        consumer.close().await.unwrap();

        // The next release has renamed one event, and dropped another.
        let consumer = shop.start(&["order.settled", V2]).await;
        shop.publish("order.settled", ORDER, json!({ "message_id": "a" })).await;
        shop.publish(PLACED, ORDER, with_acemq_type("c", V2)).await;
        assert_eq!(settled(&consumer, 2).await, (2, 0));
        let mut handled = shop.handled();
        handled.sort_unstable();
        assert_eq!(handled, [PAID, PAID, V2, V2]);
    })
    .await;
}

// promise: ID-30
#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn inbox_parks_message_without_id_or_key_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        let metrics = Metrics::of_this_thread();
        let consumer = shop.start(&[PLACED]).await;
        for properties in [json!({ "message_id": "a" }), json!({}), json!({ "message_id": "" })] {
            shop.publish(PLACED, ORDER, properties).await;
        }
        assert_eq!(settled(&consumer, 3).await, (0, 2));
        assert_eq!((shop.handled().len(), metrics.value(WITHOUT_ID)), (1, 2.0));
        assert!(shop.reasons(".parked", 2).await[0].contains("`idempotency_key`"));

        consumer.close().await.unwrap();

        let order_of = |message: &Message<()>| {
            let numbered = serde_json::from_slice::<Numbered>(message.body());
            numbered.map(|numbered| numbered.order).unwrap_or_default()
        };
        let keyed = shop.subscribe(&[PLACED]);
        let consumer = keyed.consumer(move |consumer| consumer.idempotency_key(order_of));
        let consumer = consumer.await.unwrap();
        for _ in 0..2 {
            shop.publish(PLACED, ORDER, json!({})).await;
        }
        assert_eq!(settled(&consumer, 2).await, (1, 0));
        consumer.close().await.unwrap();

        let without_inbox = shop.mq.consumer::<Value>(&*shop.queue);
        let consumer = without_inbox.start(async |_| Ok(())).await.unwrap();
        shop.publish(PLACED, ORDER, json!({})).await;
        assert_eq!(settled(&consumer, 1).await, (0, 0));
        assert_eq!(metrics.value(WITHOUT_ID), 2.0);
    })
    .await;
}

// promise: ID-30
#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn partition_parks_message_without_id_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        let consumer = shop.subscribe(&[PLACED]).partitions(1).await.unwrap();
        shop.bind().await;
        shop.publish(PLACED, ORDER, json!({})).await;
        assert_eq!(settled(consumer.partition(0).unwrap(), 1).await, (0, 1));
        consumer.close().await.unwrap();
        for suffix in [".p0", ".p0.dlq", ".p0.parked", ".partitions"] {
            shop.mq.delete_queue(&format!("{}{suffix}", shop.queue)).await.unwrap();
        }
    })
    .await;
}

// promise: ID-30
#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn allowed_message_without_id_is_handled_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        let allowing = || shop.subscribe(&[PLACED]).consumer(ConsumerBuilder::allow_missing_ids);
        let rejecting = allowing().consumer(|it| it.reject_failures(OnFailure::skip()));
        for subscribe in [allowing(), rejecting] {
            let consumer = shop.bound(subscribe).await;
            shop.publish(PLACED, ORDER, json!({})).await;
            assert_eq!(settled(&consumer, 1).await, (0, 0));
            consumer.close().await.unwrap();
        }
        assert_eq!(shop.handled(), [PLACED; 2]);
    })
    .await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn ignored_message_needs_no_id_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        let accept = async |_: Message<Order>| Ok::<_, HandlerError>(());
        let router = Router::with_state(Handled::default()).on(PLACED, accept).ignore(PAID);
        let inbox = shop.inbox.clone();
        let subscribe = shop.mq.subscribe(&shop.queue, router).consumer(|it| it.idempotent(inbox));
        let consumer = shop.bound(subscribe).await;
        shop.publish(PAID, ORDER, json!({})).await;
        assert_eq!(settled(&consumer, 1).await, (0, 0));
        shop.publish(PLACED, ORDER, json!({})).await;
        assert_eq!(settled(&consumer, 2).await, (0, 1));
    })
    .await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn spring_batch_is_parked_as_such_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        let _consumer = shop.start(&[PAID]).await;
        let batch =
            json!({ "message_id": "a", "headers": { "springBatchFormat": "lengthHeader4" } });
        shop.publish(PAID, "\0\0\0\u{2}{}\0\0\0\u{2}{}", batch).await;
        let reasons = shop.reasons(".parked", 1).await;
        assert!(reasons[0].contains("BatchingRabbitTemplate"), "{reasons:?}");
    })
    .await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn spring_reply_address_is_named_in_reason_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        shop.start(&[PAID]).await.close().await.unwrap();
        let responder = shop.mq.consumer::<Value>(&*shop.queue);
        let _responder = responder.respond(async |_| Ok::<_, HandlerError>(1)).await.unwrap();
        for address in ["replies/shop", "gone"] {
            let address = format!("{}.{address}", shop.queue);
            shop.publish(PAID, ORDER, json!({ "reply_to": address })).await;
        }
        let reasons = shop.reasons(".dlq", 2).await;
        assert!(reasons[0].contains("`exchange/routingKey`"), "{reasons:?}");
        assert!(reasons[1].ends_with("the requester is gone"), "{reasons:?}");
    })
    .await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ and Python"]
async fn spring_dead_letter_shows_reason_and_destination_on_rabbitmq_4() {
    in_shop(async |mut shop| {
        shop.start(&[PAID]).await.close().await.unwrap();
        let headers = json!({
            "x-exception-message": "no such card",
            "x-original-exchange": "payments",
            "x-original-routingKey": PAID,
        });
        shop.publish("error.order.paid", ORDER, json!({ "headers": headers })).await;
        let letters = shop.mq.peek(&*shop.queue).allow_requeue().messages().await.unwrap();
        assert_eq!(letters[0].reason(), Some("no such card"));
        let destination = (letters[0].original_exchange(), letters[0].original_routing_key());
        assert_eq!(destination, ("payments", PAID));
    })
    .await;
}
