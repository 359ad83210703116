//! A relayed message equals a directly published one on the wire.

use acemq::{
    HeaderValue, Headers, OutboxRelay, Queue,
    outbox::{MemoryOutboxStore, RelayOrder},
};
use testkit::unique;

use crate::{on_every_broker, support::wire::take};

/// Every header that a record may carry.
fn headers() -> Headers {
    let list = HeaderValue::List(vec![1_i64.into(), "two".into(), HeaderValue::Null]);
    let table = Headers::from([("inner".to_owned(), HeaderValue::from(2_i64))]);
    Headers::from([
        ("x-text".to_owned(), " Ä\u{1F600}\"\\\r\n ".into()),
        ("x-integer".to_owned(), i64::MIN.into()),
        ("x-float".to_owned(), 0.1.into()),
        ("x-flag".to_owned(), true.into()),
        ("x-nothing".to_owned(), HeaderValue::Null),
        ("x-list".to_owned(), list),
        ("x-table".to_owned(), HeaderValue::Table(table)),
    ])
}

on_every_broker! {
    // promise: OB-19
    async fn record_matches_direct_send_on_wire(broker: Broker) {
        let mq = broker.client().await;
        let queue = unique("orders");
        mq.declare_queue(&Queue::new(&*queue).classic()).await.unwrap();
        let publisher = mq.publisher::<String>("", &*queue).message_type("order.placed").version(7);
        let payload = "o-1".to_owned();
        let cause = acemq::Envelope::new("checkout");

        publisher
            .send(&payload)
            .id("m-1")
            .ordering_key("o-1")
            .caused_by(&cause)
            .claim("claim")
            .headers(headers())
            .await
            .unwrap();
        let record = publisher
            .record(&payload)
            .id("m-1")
            .ordering_key("o-1")
            .caused_by(&cause)
            .claim("claim")
            .headers(headers())
            .await
            .unwrap();
        // As loaded from a table.
        let stored = acemq::outbox::store::StoredRecord {
            id: record.id().to_owned(),
            exchange_name: record.exchange().to_owned(),
            routing_key: record.routing_key().to_owned(),
            body: record.body().to_vec(),
            content_type: record.content_type().to_owned(),
            headers: record.headers_json(),
            created_at: record.created_at(),
        };
        let outbox = MemoryOutboxStore::new();
        outbox.add(&acemq::OutboxRecord::from_stored(stored).unwrap());
        OutboxRelay::builder(&mq, outbox).build().drain_once().await.unwrap();

        let mut sent = take(&broker, &queue).await;
        assert_eq!(sent.len(), 2);
        for message in &mut sent {
            // The timestamps have the same type, but may differ in value.
            let first_seen = message.headers.get_mut("x-acemq-first-seen").unwrap();
            *first_seen = first_seen.replace(|c: char| c.is_ascii_digit(), "#");
        }
        assert_eq!(sent[0], sent[1]);
        mq.delete_queue(&queue).await.unwrap();
        mq.close().await.unwrap();
    }

    async fn allow_unroutable_record_omits_internal_header(broker: Broker) {
        let mq = broker.client().await;
        let queue = unique("orders");
        mq.declare_queue(&Queue::new(&*queue).classic()).await.unwrap();
        let outbox = MemoryOutboxStore::new();
        for key in [&unique("nobody"), &queue] {
            outbox.add(&mq.publisher::<u32>("", key).allow_unroutable().record(&1).await.unwrap());
        }
        let relay = OutboxRelay::builder(&mq, outbox).order(RelayOrder::Strict).build();
        assert_eq!((relay.drain().await.unwrap(), relay.failed()), (2, 0));

        let sent = take(&broker, &queue).await;
        assert_eq!(sent.len(), 1);
        assert!(!sent[0].headers.contains_key("x-acemq-allow-unroutable"), "{sent:?}");
        mq.delete_queue(&queue).await.unwrap();
        mq.close().await.unwrap();
    }
}
