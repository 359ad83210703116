//! The priority, expiration and AMQP properties of a record.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use acemq::{
    Client, ErrorKind, Message, OutboxRecord, OutboxRelay, Publisher, Queue, Saga,
    codec::Compression,
    outbox::{MemoryOutboxStore, OutboxStore as _, RelayOrder, store::StoredRecord},
    saga::{MemorySagaStore, StepContext},
    testing::MemoryBroker,
};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::fixture::in_queue;
use crate::{on_every_broker, support::wire::take};

const MINUTE: Duration = Duration::from_secs(60);

type Configure = fn(Publisher<u32>) -> Publisher<u32>;

async fn connected(broker: &MemoryBroker) -> Client {
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders").classic()).await.unwrap();
    mq
}

fn urgent(mq: &Client) -> Publisher<u32> {
    mq.publisher("", "orders").priority(7).expiration(MINUTE).standard_properties()
}

/// A row for `orders`, as any language can write it.
fn row(id: &str, headers: &Value) -> OutboxRecord {
    let stored = StoredRecord {
        id: id.to_owned(),
        exchange_name: String::new(),
        routing_key: "orders".to_owned(),
        body: b"1".to_vec(),
        content_type: "application/json".to_owned(),
        headers: headers.to_string(),
        created_at: UNIX_EPOCH,
    };
    OutboxRecord::from_stored(stored).unwrap()
}

on_every_broker! {
    // promise: OB-19
    async fn record_with_options_matches_direct_send_on_wire(broker: Broker) {
        let options: [Configure; 7] = [
            |it| it.priority(0),
            |it| it.expiration(Duration::from_millis(u32::MAX.into())),
            |it| it.type_property("Shop.OrderPlaced"),
            |it| it.app_id(""),
            |it| it.cluster_id("Köln \"1\""),
            Publisher::standard_properties,
            |it| it.priority(255).expiration(MINUTE).type_property("own").standard_properties(),
        ];
        let (mq, outbox) = (broker.client().await, MemoryOutboxStore::new());
        let relay = OutboxRelay::builder(&mq, outbox.clone()).build();
        for (number, configure) in options.into_iter().enumerate() {
            let (queue, id) = (broker.name("orders"), number.to_string());
            mq.declare_queue(&Queue::new(&*queue).classic()).await.unwrap();
            let publisher = configure(mq.publisher("", &*queue));
            publisher.send(&1).id(&id).correlation_id("checkout").await.unwrap();
            outbox.add(&publisher.record(&1).id(id).correlation_id("checkout").await.unwrap());
            assert_eq!(relay.drain().await.unwrap(), 1);

            let mut sent = take(&broker, &queue).await;
            for message in &mut sent {
                // The two are created at different times.
                let first_seen = message.headers.remove("x-acemq-first-seen").unwrap();
                if let Some(seconds) = message.properties.get_mut("timestamp") {
                    assert!(first_seen.contains(&format!("({seconds}")), "{seconds}, {first_seen}");
                    seconds.clear();
                }
            }
            assert_eq!(sent[0], sent[1]);
        }
        mq.close().await.unwrap();
    }
}

#[tokio::test]
async fn record_with_unstorable_option_is_refused() {
    let mq = connected(&MemoryBroker::new()).await;
    let cases: [(Configure, ErrorKind, &str); 6] = [
        (Publisher::transient, ErrorKind::Unsupported, "`transient`"),
        (|it| it.user_id("guest"), ErrorKind::Unsupported, "`user_id`"),
        (|it| it.content_encoding("gzip"), ErrorKind::Unsupported, "`content_encoding`"),
        (|it| it.compress(Compression::Gzip), ErrorKind::Unsupported, "`compress`"),
        (|it| it.app_id("x".repeat(256)), ErrorKind::TooLarge, "app-id"),
        (|it| it.expiration(Duration::ZERO), ErrorKind::Encode, "expiration"),
    ];
    for (configure, kind, named) in cases {
        let error = configure(urgent(&mq)).record(&1).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(named), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn timer_expiration_counts_from_its_due_time() {
    let broker = MemoryBroker::new();
    let (mq, outbox) = (connected(&broker).await, MemoryOutboxStore::new());
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    let reminder = urgent(&mq).record(&1).after(60 * MINUTE).await.unwrap();
    outbox.set_timer("reminder", &reminder).unwrap();

    sleep(60 * MINUTE + MINUTE / 2).await;
    let [message] = broker.queue("orders").unwrap().try_into().unwrap();
    assert_eq!(message.priority(), Some(7));
    // The relay's poll may take a second.
    assert!(matches!(message.expiration(), Some("59000" | "60000")), "{message:?}");
    sleep(MINUTE).await;
    assert_eq!(in_queue(&broker), 0);
}

#[tokio::test]
async fn delayed_record_has_its_due_time_as_timestamp() {
    let mq = connected(&MemoryBroker::new()).await;
    let due: SystemTime = UNIX_EPOCH + Duration::from_secs(4_000_000_000);
    let (publisher, plain) = (urgent(&mq), mq.publisher::<u32>("", "orders"));
    for (record, timestamp) in [
        (publisher.record(&1).at(due).await.unwrap(), Some(due)),
        (publisher.record(&1).await.unwrap().at(due), Some(due)),
        (plain.record(&1).at(due).await.unwrap(), None),
    ] {
        let message: Message<u32> = record.to_message().await.unwrap();
        assert_eq!(message.properties().timestamp(), timestamp);
    }
}

#[tokio::test(start_paused = true)]
async fn saga_message_has_its_options_and_the_instance_as_correlation_id() {
    let broker = MemoryBroker::new();
    let (mq, outbox) = (connected(&broker).await, MemoryOutboxStore::new());
    let publisher = urgent(&mq);
    let ask = move |room: u32, _: StepContext| {
        let publisher = publisher.clone();
        async move { anyhow::Ok([publisher.record(&room).await?]) }
    };
    let trip = Saga::durable("trip", MemorySagaStore::new().outbox(outbox.clone()))
        .message_step::<()>("room", ask.clone(), ask)
        .build()
        .unwrap();
    let (_worker, _relay) = (trip.worker().start(), OutboxRelay::builder(&mq, outbox).start());
    let _ = trip.start("t-1", &101).await.unwrap();

    sleep(MINUTE / 4).await;
    let [message] = broker.queue("orders").unwrap().try_into().unwrap();
    assert_eq!((message.priority(), message.expiration()), (Some(7), Some("60000")));
    assert_eq!(message.correlation_id(), Some("trip/t-1"));
}

#[tokio::test]
async fn row_may_give_a_number_as_text_and_null_for_no_property() {
    let headers = json!({ "x-acemq-property-priority": "7", "x-acemq-property-app-id": null });
    let message: Message<u32> = row("a", &headers).to_message().await.unwrap();
    assert_eq!((message.properties().priority(), message.properties().app_id()), (Some(7), None));
}

#[tokio::test(start_paused = true)]
async fn malformed_property_fails_only_its_record() {
    let cases = [
        ("priority", json!(256), "0 to 255"),
        ("priority", json!("high"), "0 to 255"),
        ("expiration", json!(0), "milliseconds"),
        ("expiration", json!(1.5), "milliseconds"),
        ("expiration", json!(1_u64 << 32), "milliseconds"),
        ("timestamp", json!(-1), "seconds"),
        ("type", json!(["a"]), "a string"),
        ("app-id", json!("x".repeat(256)), "255 bytes"),
        ("user-id", json!("guest"), "not a property"),
    ];
    for order in [RelayOrder::Relaxed, RelayOrder::PerOrderingKey] {
        for (property, value, expected) in &cases {
            let broker = MemoryBroker::new();
            let (mq, outbox) = (connected(&broker).await, MemoryOutboxStore::new().max_attempts(1));
            let header = format!("x-acemq-property-{property}");
            outbox.add(&row("a", &json!({ &header: value, "x-acemq-ordering-key": "a" })));
            outbox.add(&row("b", &json!({ "x-acemq-ordering-key": "b" })));
            let relay = OutboxRelay::builder(&mq, outbox.clone()).order(order).build();
            assert_eq!((relay.drain().await.unwrap(), in_queue(&broker)), (1, 1), "{header}");

            let [stuck] = outbox.stuck(9).await.unwrap().try_into().unwrap();
            let reason = stuck.last_error.unwrap();
            assert!(reason.contains(&header) && reason.contains(expected), "{reason}");
        }
    }
}

/// A record made from a retry's copy has this header, which belongs to consumers.
#[tokio::test]
async fn priority_header_of_a_copy_is_published_unchanged() {
    for value in [json!(7), json!("high")] {
        let broker = MemoryBroker::new();
        let (mq, outbox) = (connected(&broker).await, MemoryOutboxStore::new());
        let record = row("a", &json!({ "x-acemq-priority": value }));
        outbox.add(&record);
        assert_eq!(OutboxRelay::builder(&mq, outbox).build().drain().await.unwrap(), 1);
        let [message] = broker.queue("orders").unwrap().try_into().unwrap();
        assert_eq!((message.priority(), message.headers()), (None, record.headers()));
    }
}
