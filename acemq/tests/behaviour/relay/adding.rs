//! Creating records and adding them to the in-memory outbox.

use std::time::Duration;

use acemq::{
    ErrorKind, OutboxRecord,
    outbox::{MemoryOutboxStore, OutboxStore, store::StoredRecord},
    testing::MemoryBroker,
};

use super::fixture::{connected, pending, record};

// promise: OB-18
#[tokio::test]
async fn try_add_with_reused_id_is_conflict() {
    let mq = connected(&MemoryBroker::new()).await;
    let record = async |exchange: &str, key: &str, message_type: &str, body: u32| {
        let publisher = mq.publisher::<u32>(exchange, key).message_type(message_type);
        publisher.record(&body).id("17").await.unwrap()
    };
    let outbox = MemoryOutboxStore::new();
    outbox.add(&record("shop", "orders", "placed", 1).await);
    outbox.try_add(&record("shop", "orders", "placed", 2).await).unwrap();
    for other in [
        record("audit", "orders", "placed", 1).await,
        record("shop", "audit", "placed", 1).await,
        record("shop", "orders", "audit", 1).await,
    ] {
        assert_eq!(outbox.try_add(&other).unwrap_err().kind(), ErrorKind::Conflict);
    }
    assert_eq!(pending(&outbox).await, 1);
}

#[tokio::test]
#[should_panic(expected = "already has that id for another message")]
async fn add_with_reused_id_panics() {
    let mq = connected(&MemoryBroker::new()).await;
    let outbox = MemoryOutboxStore::new();
    for queue in ["orders", "audit"] {
        outbox.add(&mq.publisher::<u32>("", queue).record(&1).id("17").await.unwrap());
    }
}

// promise: OB-12
#[tokio::test(start_paused = true)]
async fn claim_order_is_add_order_unless_time_is_explicit() {
    let mut records: Vec<_> = (0..20).map(|_| record("orders")).collect();
    records.reverse();
    let explicit = OutboxRecord::from_stored(StoredRecord {
        id: "explicit".to_owned(),
        exchange_name: String::new(),
        routing_key: "orders".to_owned(),
        body: Vec::new(),
        content_type: "text/plain".to_owned(),
        headers: "{}".to_owned(),
        created_at: std::time::UNIX_EPOCH,
    });
    records.push(explicit.unwrap());
    let outbox = MemoryOutboxStore::new();
    records.iter().for_each(|record| outbox.add(record));

    let claimed = outbox.claim_batch(99, Duration::from_secs(60)).await.unwrap();
    let claimed: Vec<_> = claimed.iter().map(|it| it.content().unwrap().clone()).collect();
    records.rotate_right(1);
    assert_eq!(claimed, records);
    assert_eq!(claimed[0].created_at(), std::time::UNIX_EPOCH);
}
