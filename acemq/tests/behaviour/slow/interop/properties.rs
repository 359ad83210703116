//! AMQP basic properties.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use acemq::{
    ErrorKind, Exchange, HandlerError, Json, Message, RetryPolicy, Topology, codec::ByType,
};
use serde_json::{Value, json};
use tokio::{sync::mpsc::unbounded_channel, time::timeout};

use super::peer::Peer;
use crate::{
    consumer::fixture::{Fixture, SOON},
    on_every_broker, on_every_rabbitmq,
    support::Broker,
};

const HOUR: Duration = Duration::from_secs(3_600);

fn user(broker: &Broker) -> &str {
    broker.url.split_once("://").unwrap().1.split_once(':').map_or("guest", |(user, _)| user)
}

fn seconds(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn all_properties(broker: &Broker, at: SystemTime) -> Value {
    json!({
        "content_type": "application/json", "content_encoding": "utf-8", "delivery_mode": 1,
        "priority": 3, "correlation_id": "checkout-7", "reply_to": "answers",
        "expiration": "600000", "message_id": "m-1", "timestamp": seconds(at),
        "type": "order.placed", "user_id": user(broker), "app_id": "shop", "cluster_id": "eu",
    })
}

on_every_rabbitmq! {
    // promise: IO-2
    async fn handler_reads_every_amqp_property(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let at = SystemTime::now() - HOUR;
        for mut peer in Peer::all(&broker) {
            let properties = all_properties(&broker, at);
            peer.ask("publish", json!({ "key": fixture.queue, "text": "1", "properties": properties })).await;
            let message = fixture.take(&fixture.queue).await;
            let of = message.properties();
            let read = json!({
                "content_type": of.content_type(), "content_encoding": of.content_encoding(),
                "delivery_mode": of.delivery_mode(), "priority": of.priority(),
                "correlation_id": of.correlation_id(), "reply_to": of.reply_to(),
                "expiration": of.expiration().map(|ttl| ttl.as_millis().to_string()),
                "message_id": of.message_id(), "timestamp": of.timestamp().map(seconds),
                "type": of.message_type(), "user_id": of.user_id(), "app_id": of.app_id(),
                // amqplib does not send this one.
                "cluster_id": of.cluster_id().or_else(|| (peer.name == "amqplib").then_some("eu")),
            });
            assert_eq!(read, properties, "{}", peer.name);
            assert_eq!(message.envelope().message_type(), "order.placed");
            assert_eq!(message.envelope().correlation_id(), "checkout-7");
            assert!((HOUR..2 * HOUR).contains(&message.age()), "{:?}", message.age());
        }
        fixture.mq.close().await.unwrap();
    }

    // promise: IO-2
    async fn publisher_sets_every_amqp_property(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let at = SystemTime::now() - HOUR;
        let publisher = fixture.mq.publisher::<u8>("", &*fixture.queue).app_id("shop").user_id(user(&broker));
        for mut peer in Peer::all(&broker) {
            let send = publisher.send(&1).id("m-1").transient().priority(3).reply_to("answers");
            let send = send.expiration(Duration::from_secs(600)).timestamp(at).cluster_id("eu");
            let send = send.type_property("order.placed").correlation_id_property("checkout-7");
            send.content_encoding("utf-8").await.unwrap();
            let read = peer.get(&fixture.queue).await;
            for (name, value) in all_properties(&broker, at).as_object().unwrap() {
                assert_eq!(read["properties"][name], *value, "{name} in {}", peer.name);
            }

            let send = publisher.send(&2).message_type("order.paid").correlation_id("checkout-8");
            send.standard_properties().await.unwrap();
            let read = &peer.get(&fixture.queue).await["properties"];
            assert_eq!([&read["type"], &read["correlation_id"]], ["order.paid", "checkout-8"]);
            assert!(read["timestamp"].as_u64().unwrap() >= seconds(at + HOUR), "{read}");
        }
        fixture.mq.close().await.unwrap();
    }

    // promise: IO-3
    async fn by_type_falls_back_to_type_property(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (queue, events) = (&*fixture.queue, broker.exchange("events"));
        let topology = Topology::from(Exchange::fanout(&*events)).bind(queue, &*events, "");
        fixture.mq.declare(&topology).await.unwrap();
        let types = ByType::new(Json)
            .read("order.placed", |_: u8| "by key")
            .read(queue, |_: u8| "by queue")
            .read("OrderPlaced", |_: u8| "by property");
        let (sender, mut seen) = unbounded_channel();
        // Each message is retried once, and its copy must be dispatched in the same way.
        let handler = move |message: Message<&'static str>| {
            sender.send((*message.payload(), message.envelope().message_type().to_owned())).unwrap();
            async move { if message.attempt() == 1 { Err(HandlerError::from("again")) } else { Ok(()) } }
        };
        let consumer = fixture.mq.consumer(queue).codec(types);
        let policy = RetryPolicy::fixed(2, Duration::from_millis(1));
        let _consumer = consumer.retry(policy).start(handler).await.unwrap();
        for mut peer in Peer::all(&broker) {
            for (exchange, key, reader, message_type) in [
                (&*events, "order.placed", "by key", "order.placed"),
                (&*events, "eu.orders", "by property", "eu.orders"),
                (&*events, "", "by property", "OrderPlaced"),
                ("", queue, "by queue", "OrderPlaced"),
            ] {
                let properties = json!({ "type": "OrderPlaced" });
                let message = json!({ "exchange": exchange, "key": key, "text": "1", "properties": properties });
                peer.ask("publish", message).await;
                for _attempt in 1..=2 {
                    let seen = timeout(SOON, seen.recv()).await.unwrap().unwrap();
                    assert_eq!((seen.0, &*seen.1), (reader, message_type), "{key:?} by {}", peer.name);
                }
            }
        }
        fixture.mq.close().await.unwrap();
    }

    async fn millisecond_or_bogus_timestamp_gives_sane_age(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let mut amqplib = Peer::all(&broker).pop().unwrap();
        let then = seconds(SystemTime::now() - HOUR);
        for (timestamp, least) in [(then * 1_000, HOUR), (0, Duration::ZERO), (then * 1_000_000, Duration::ZERO)] {
            let properties = json!({ "timestamp": timestamp });
            amqplib.ask("publish", json!({ "key": fixture.queue, "text": "1", "properties": properties })).await;
            let first_seen = fixture.take(&fixture.queue).await.envelope().first_seen().unwrap();
            let age = (SystemTime::now() + SOON).duration_since(first_seen).unwrap();
            assert!((least..least + HOUR).contains(&age), "{timestamp}: {age:?}");
        }
        fixture.mq.close().await.unwrap();
    }
}

on_every_broker! {
    async fn acemq_headers_take_precedence_over_properties(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let send = fixture.mq.send_to_queue(&fixture.queue, &1).message_type("ours").correlation_id("c-1");
        let send = send.type_property("theirs").correlation_id_property("c-2");
        send.timestamp(SystemTime::now() - HOUR).await.unwrap();
        let message = fixture.take(&fixture.queue).await;
        let envelope = message.envelope();
        assert_eq!([envelope.message_type(), envelope.correlation_id()], ["ours", "c-1"]);
        assert!(message.age() < HOUR);
        fixture.mq.close().await.unwrap();
    }

    async fn invalid_property_fails_only_its_send(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let publisher = fixture.mq.publisher::<u8>("", &*fixture.queue);
        let long = "x".repeat(256);
        for (send, kind) in [
            (publisher.send(&1).user_id("somebody-else"), ErrorKind::Refused),
            (publisher.send(&1).app_id(&*long), ErrorKind::TooLarge),
            (publisher.send(&1).correlation_id(&*long).standard_properties(), ErrorKind::TooLarge),
            (publisher.send(&1).timestamp(UNIX_EPOCH - HOUR), ErrorKind::Encode),
        ] {
            let (refused, neighbour) = tokio::join!(send.into_future(), publisher.send(&2).into_future());
            let error = refused.unwrap_err();
            assert_eq!((error.kind(), error.may_have_been_published()), (kind, false), "{error}");
            neighbour.unwrap();
        }
        let record = publisher.app_id(long).record(&1).await;
        assert_eq!(record.unwrap_err().kind(), ErrorKind::TooLarge);
        fixture.mq.close().await.unwrap();
    }
}
