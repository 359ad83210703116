//! Several types of message on one queue.

use acemq::{
    Exchange, HandlerError, Json, Message, Topology,
    codec::{ByType, Text},
    consume::Router,
    idempotency::MemoryIdempotencyStore,
    testing::MemoryBroker,
};
use serde::{Deserialize, Serialize};
use testkit::eventually;

use crate::{
    consumer::fixture::{Fixture, SOON, next, recorder},
    on_every_broker,
};

#[derive(Serialize, Deserialize, Debug, PartialEq)]
struct Placed {
    order: String,
    cents: u64,
}

#[derive(Serialize, Deserialize)]
struct PlacedInEuros {
    order: String,
    euros: u64,
}

#[derive(Debug, PartialEq)]
enum Event {
    Placed(Placed),
    Cancelled(String),
    Other(String, u32, usize),
}

fn events() -> ByType<Event, Json> {
    ByType::new(Json)
        .read("order.placed", Event::Placed)
        .read_version("order.placed", 1, |old: PlacedInEuros| {
            Event::Placed(Placed { order: old.order, cents: old.euros * 100 })
        })
        .read("order.cancelled", Event::Cancelled)
}

impl Fixture {
    async fn publish<T: Serialize + Sync>(&self, message_type: &str, version: u32, payload: &T) {
        let publisher = self.mq.publisher::<T>("", &*self.queue);
        publisher.message_type(message_type).version(version).send(payload).await.unwrap();
    }
}

on_every_broker! {
    // promise: TY-1
    async fn by_type_decodes_by_type_and_version(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (record, mut seen) = recorder();
        let builder = fixture.mq.consumer::<Event>(&*fixture.queue).codec(events());
        let _consumer = builder.start(record).await.unwrap();
        let placed = |cents| Placed { order: "o-1".into(), cents };
        fixture.publish("order.placed", 2, &placed(250)).await;
        assert_eq!(*next(&mut seen).await.payload(), Event::Placed(placed(250)));
        let old = PlacedInEuros { order: "o-1".into(), euros: 3 };
        fixture.publish("order.placed", 1, &old).await;
        assert_eq!(*next(&mut seen).await.payload(), Event::Placed(placed(300)));
        // An unknown newer version is decoded, because it usually only adds fields.
        fixture.publish("order.placed", 7, &placed(1)).await;
        assert_eq!(*next(&mut seen).await.payload(), Event::Placed(placed(1)));
        fixture.publish("order.cancelled", 1, &"o-1").await;
        assert_eq!(*next(&mut seen).await.payload(), Event::Cancelled("o-1".into()));
        fixture.mq.close().await.unwrap();
    }

    #[cfg(feature = "encryption")]
    async fn by_type_works_inside_other_codecs(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let keys = acemq::encryption::Keyring::new("k", [7; 32]).unwrap();
        let (record, mut seen) = recorder();
        let builder = fixture.mq.consumer::<Event>(&*fixture.queue).codec((
            ByType::new(Text),
            acemq::encryption::Encrypted::new(events(), keys.clone()),
        ));
        let _consumer = builder.start(record).await.unwrap();
        let cancelled = fixture.mq.publisher::<String>("", &*fixture.queue);
        let cancelled = cancelled.codec(acemq::encryption::Encrypted::new(Json, keys));
        cancelled.message_type("order.cancelled").send(&"o-1".to_owned()).await.unwrap();
        assert_eq!(*next(&mut seen).await.payload(), Event::Cancelled("o-1".into()));
        fixture.mq.close().await.unwrap();
    }

    // promise: TY-1
    async fn unknown_type_is_parked_listing_known_types(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (record, _seen) = recorder();
        let builder = fixture.mq.consumer::<Event>(&*fixture.queue).codec(events());
        let _consumer = builder.start(record).await.unwrap();
        fixture.publish("order.shipped", 4, &"o-1").await;
        let parked = fixture.take(&fixture.parked()).await;
        let reason = parked.envelope().error().unwrap();
        assert!(reason.contains("'order.shipped' in version 4"), "{reason}");
        assert!(reason.contains("order.cancelled, order.placed"), "{reason}");

        // A known type in a format that the codec does not read.
        let text = fixture.mq.publisher::<String>("", &*fixture.queue).codec(Text);
        text.message_type("order.cancelled").send(&"o-1".to_owned()).await.unwrap();
        let parked = fixture.take(&fixture.parked()).await;
        let reason = parked.envelope().error().unwrap();
        let refusal = "no codec here reads 'text/plain': the codec is `Json`, but this needs `Text` (or `LenientJson` for JSON);";
        assert!(reason.contains(refusal), "{reason}");
        fixture.mq.close().await.unwrap();
    }

    async fn by_type_otherwise_handles_unknown_types(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let events = ByType::new(Json)
            .read_version("order.placed", 2, Event::Placed)
            .otherwise(|envelope, body| {
                Event::Other(envelope.message_type().to_owned(), envelope.version(), body.len())
            });
        let ignore = |message: Message<Event>| async move {
            match message.payload() {
                Event::Other(..) => Ok(()),
                _ => Err(HandlerError::from(acemq::fatal("not expected"))),
            }
        };
        let builder = fixture.mq.consumer::<Event>(&*fixture.queue).codec(events);
        let consumer = builder.start(ignore).await.unwrap();
        fixture.publish("order.shipped", 1, &"o-1").await;
        fixture.publish("order.placed", 3, &"o-1").await;
        let handled = async || consumer.counters().acknowledged == 2;
        eventually("both are handled", SOON, handled).await;
        fixture.mq.close().await.unwrap();
    }
}

/// The schedulers of the other AceMQ libraries deliver every message with this type.
#[tokio::test(start_paused = true)]
async fn scheduled_message_is_routed_by_its_key_or_else_by_its_placeholder() {
    const PLACEHOLDER: &str = "ScheduledMessage";
    let fail_once = async |order: Message<u32>| match order.attempt() {
        1 => Err(HandlerError::from("the bank is unavailable")),
        _ => Ok(()),
    };
    for router in [
        Router::new().on("order.placed", fail_once),
        Router::new().on("order.placed", fail_once).ignore(PLACEHOLDER),
        Router::new().on(PLACEHOLDER, fail_once),
    ] {
        let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
        let subscribe = mq.subscribe("billing", router);
        let consumer = subscribe.consumer(|it| it.idempotent(MemoryIdempotencyStore::new()));
        let consumer = consumer.await.unwrap();
        let orders = Topology::new().exchange(Exchange::topic("orders"));
        mq.declare(&orders.bind("billing", "orders", "#")).await.unwrap();
        let orders = mq.publisher::<u32>("orders", "order.placed").message_type(PLACEHOLDER);
        orders.send(&1).await.unwrap();
        tokio::time::sleep(SOON).await;
        let counters = consumer.counters();
        assert_eq!((counters.retried, counters.acknowledged), (1, 1), "{counters:?}");
    }
}
