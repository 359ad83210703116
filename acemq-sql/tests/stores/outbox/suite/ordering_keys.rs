//! Claims by ordering key.

use std::time::Duration;

use acemq::{ClaimRequest, ClaimedRecord, OutboxRecord, OutboxStore, RelayOrder};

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
