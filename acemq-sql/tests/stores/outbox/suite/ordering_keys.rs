//! Claims by ordering key.

use std::time::Duration;

use acemq::{
    ClaimRequest, ClaimedRecord, OutboxRecord, OutboxRelay, OutboxStore, Queue, RelayOrder,
    testing::MemoryBroker,
};
use testkit::eventually;

use super::{
    LEASE, add,
    database::{Database, FUTURE, Outbox},
    failure,
};
use crate::support::ids;

/// Records whose key is the first letter of their id, or none for `_`. No two share a routing key.
async fn keyed(ids: impl IntoIterator<Item = impl Into<String>>) -> Vec<OutboxRecord> {
    let mq = acemq::connect_lazy("memory://records").unwrap();
    let mut records = Vec::new();
    for id in ids {
        let id: String = id.into();
        let publisher = mq.publisher::<u8>("shop", &*id);
        let record = publisher.record(&0).id(&*id);
        let record = if id.starts_with('_') { record } else { record.ordering_key(&id[..1]) };
        records.push(record.await.unwrap());
    }
    records
}

async fn claim(outbox: &Outbox, size: usize) -> Vec<ClaimedRecord> {
    outbox.claim(ClaimRequest::new(size, LEASE).order(RelayOrder::PerOrderingKey)).await.unwrap()
}

// promise: OB-10
#[tokio::test]
async fn held_record_blocks_only_its_ordering_key() {
    let Some(database) = Database::create().await else { return };
    let outbox = database.outbox().await;
    let records = keyed(["a1", "_1", "b1", "a2", "_2", "b2", "a3"]).await;
    for blocker in [
        format!("locked_by = 'other', locked_until = {FUTURE}"),
        format!("attempts = 1, locked_until = {FUTURE}"),
        "attempts = 10".to_owned(),
    ] {
        add(&database, &outbox, &records).await;
        let block = format!("UPDATE acemq_outbox SET {blocker} WHERE id IN ('a2', '_1')");
        database.execute(&block).await;
        assert_eq!(ids(&claim(&outbox, 10).await), ["a1", "b1", "_2", "b2"], "{blocker}");
        assert!(claim(&outbox, 10).await.is_empty(), "{blocker}");
        database.execute("DELETE FROM acemq_outbox").await;
    }
}

#[tokio::test]
async fn scan_passes_long_backlog_of_blocked_key() {
    let Some(database) = Database::create().await else { return };
    let outbox = database.outbox().await;
    let blocked = (0..700).map(|n| format!("a{n:03}"));
    let records = keyed(blocked.chain(["b1", "a700", "b2"].map(String::from))).await;
    add(&database, &outbox, &records).await;
    // Pages then end among rows with the same time.
    let time = database.text("min(created_at)", "FROM acemq_outbox").await.unwrap();
    database.execute(&format!("UPDATE acemq_outbox SET created_at = '{time}'")).await;

    let first = claim(&outbox, 1).await;
    outbox.mark_failed(&[failure(first[0].claim(), "no queue", Duration::MAX)]).await.unwrap();
    assert_eq!(ids(&claim(&outbox, 10).await), ["b1", "b2"]);
}

#[tokio::test]
async fn hot_ordering_key_ends_batch_after_100_records() {
    let Some(database) = Database::create().await else { return };
    let outbox = database.outbox().await;
    let records = keyed((0..150).map(|n| format!("a{n:03}")).chain(["b".to_owned()])).await;
    add(&database, &outbox, &records).await;
    assert_eq!(claim(&outbox, 1_000).await.len(), 100);
    assert_eq!(ids(&claim(&outbox, 1_000).await), ["b"]);
}

#[tokio::test]
async fn continuation_passes_own_claims_but_not_blocked_keys() {
    let Some(database) = Database::create().await else { return };
    let outbox = database.outbox().await;
    add(&database, &outbox, &keyed(["a1", "b1", "a2", "b2"]).await).await;
    database.execute("UPDATE acemq_outbox SET attempts = 10 WHERE id = 'a1'").await;
    assert_eq!(ids(&claim(&outbox, 1).await), ["b1"]);
    let next = ClaimRequest::new(10, LEASE).order(RelayOrder::PerOrderingKey).continuing();
    assert_eq!(ids(&outbox.claim(next).await.unwrap()), ["b2"]);
    assert!(outbox.claim(next).await.unwrap().is_empty());
}

// promise: OB-12
#[tokio::test]
async fn prefetched_batch_never_overtakes_failed_record() {
    let Some(database) = Database::create().await else { return };
    let outbox = database.outbox().await;
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let mut records = Vec::new();
    for (queue, key) in [("missing", "a"), ("orders", "b"), ("orders", "a"), ("orders", "b")] {
        let publisher = mq.publisher::<&str>("", queue);
        records.push(publisher.record(&key).ordering_key(key).await.unwrap());
    }
    add(&database, &outbox, &records).await;

    let relay = OutboxRelay::builder(&mq, outbox.clone()).order(RelayOrder::PerOrderingKey);
    let relay = relay.batch(2).start();
    eventually("the other key is published", LEASE, async || relay.published() >= 2).await;
    relay.close().await.unwrap();
    let queue = broker.queue("orders").unwrap();
    assert_eq!(queue.iter().map(|it| it.body().to_vec()).collect::<Vec<_>>(), [b"\"b\""; 2]);
}
