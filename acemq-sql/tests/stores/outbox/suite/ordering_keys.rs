//! Claims by ordering key.

use std::time::Duration;

use acemq::{
    OutboxRecord, OutboxRelay, Queue,
    outbox::{ClaimRequest, OutboxStore, RelayOrder, store::ClaimedRecord},
    testing::MemoryBroker,
};
use testkit::eventually;

use super::{
    LEASE, add,
    database::{self, Database, FUTURE, Outbox},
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
#[database::test]
async fn held_record_blocks_only_its_ordering_key() {
    let database = Database::create().await;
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

#[database::test]
async fn scan_passes_long_backlog_of_blocked_key() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let blocked = (0..700).map(|n| format!("a{n:03}"));
    let records = keyed(blocked.chain(["b1", "a700", "b2"].map(String::from))).await;
    add(&database, &outbox, &records).await;
    // A scan then ends among rows with the same time.
    let time = database.text("min(created_at)", "FROM acemq_outbox").await.unwrap();
    database.execute(&format!("UPDATE acemq_outbox SET created_at = '{time}'")).await;

    let first = claim(&outbox, 1).await;
    outbox.mark_failed(&[failure(first[0].claim(), "no queue", Duration::MAX)]).await.unwrap();
    assert_eq!(ids(&claim(&outbox, 10).await), ["b1", "b2"]);
}

#[database::test]
async fn batch_has_at_most_100_records_of_a_key() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let records = keyed((0..150).map(|n| format!("a{n:03}")).chain(["b".to_owned()])).await;
    add(&database, &outbox, &records).await;
    let batch = claim(&outbox, 1_000).await;
    assert_eq!(ids(&batch)[99..], ["a099", "b"]);
    assert!(claim(&outbox, 1_000).await.is_empty());
}

#[database::test]
async fn continuation_passes_own_claims_but_not_blocked_keys() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add(&database, &outbox, &keyed(["a1", "b1", "a2", "b2"]).await).await;
    database.execute("UPDATE acemq_outbox SET attempts = 10 WHERE id = 'a1'").await;
    assert_eq!(ids(&claim(&outbox, 1).await), ["b1"]);
    let next = ClaimRequest::new(10, LEASE).order(RelayOrder::PerOrderingKey).continuing();
    assert_eq!(ids(&outbox.claim(next).await.unwrap()), ["b2"]);
    assert!(outbox.claim(next).await.unwrap().is_empty());
}

// promise: OB-12
#[database::test]
async fn prefetched_batch_never_overtakes_failed_record() {
    let database = Database::create().await;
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

const ORDERS: [RelayOrder; 3] =
    [RelayOrder::Relaxed, RelayOrder::Strict, RelayOrder::PerOrderingKey];

/// Records whose `key` is both their routing key and their ordering key.
async fn with_keys<S: AsRef<str>>(rows: impl IntoIterator<Item = (S, S)>) -> Vec<OutboxRecord> {
    let mq = acemq::connect_lazy("memory://records").unwrap();
    let mut records = Vec::new();
    for (id, key) in rows {
        let publisher = mq.publisher::<u8>("", key.as_ref());
        let record = publisher.record(&0).id(id.as_ref()).ordering_key(key.as_ref());
        records.push(record.await.unwrap());
    }
    records
}

// promise: OB-12
#[database::server_test]
async fn commit_between_claims_keeps_transaction_order() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let records = with_keys([("placed", "a"), ("other", "b"), ("paid", "a")]).await;
    for order in ORDERS {
        let mut late = database.pool.begin().await.unwrap();
        outbox.add(&mut late, &records[0]).await.unwrap();
        add(&database, &outbox, &records[1..2]).await;
        outbox.add(&mut late, &records[2]).await.unwrap();
        let request = ClaimRequest::new(1, LEASE).order(order);
        let mut batch = outbox.claim(request).await.unwrap();
        late.commit().await.unwrap();

        let mut published = Vec::new();
        while let Some(record) = batch.pop() {
            published.push(record.claim().id().to_owned());
            outbox.mark_published(&[record.claim().clone()]).await.unwrap();
            batch = outbox.claim(request.continuing()).await.unwrap();
        }
        assert_eq!(published, ["other", "placed", "paid"], "{order:?}");
        database.execute("DELETE FROM acemq_outbox").await;
    }
}

// promise: OB-10
#[database::server_test]
async fn locked_row_blocks_only_its_key() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let records = with_keys([("a1", "a"), ("a2", "a"), ("a3", "a"), ("b1", "b")]).await;
    for (order, expected) in ORDERS.into_iter().zip(["a1a3b1", "a1", "a1b1"]) {
        for size in [1, 10] {
            add(&database, &outbox, &records).await;
            let mut holder = database.pool.begin().await.unwrap();
            let lock = sqlx::raw_sql("SELECT id FROM acemq_outbox WHERE id = 'a2' FOR UPDATE");
            lock.execute(&mut *holder).await.unwrap();
            let mut published = String::new();
            for _ in &records {
                let request = ClaimRequest::new(size, LEASE).order(order);
                for record in outbox.claim(request).await.unwrap() {
                    published.push_str(record.claim().id());
                    outbox.mark_published(&[record.claim().clone()]).await.unwrap();
                }
            }
            assert_eq!(published, expected, "{order:?} in batches of {size}");
            holder.rollback().await.unwrap();
            assert_eq!(database.count("acemq_outbox WHERE locked_by IS NOT NULL").await, 0);
            database.execute("DELETE FROM acemq_outbox").await;
        }
    }
}

#[database::test]
async fn scan_passes_many_distinct_blocked_keys() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let blocked = (0..1_300).map(|n| (format!("stuck{n}"), format!("k{n}")));
    add(&database, &outbox, &with_keys(blocked).await).await;
    database.execute("UPDATE acemq_outbox SET attempts = 10").await;
    let later = with_keys([("first", "k0"), ("last", "k1299"), ("free", "other")]).await;
    add(&database, &outbox, &later).await;
    assert_eq!(ids(&claim(&outbox, 10).await), ["free"]);
}

#[database::test]
async fn blocked_key_hides_no_similar_key_or_earlier_record() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let keys = ["a", "A", "a ", "ä", "a\\", "a\"", "a'", "%", "$1"];
    for blocked in keys {
        let backlog = (0..300).map(|n| (n.to_string(), blocked.to_owned()));
        add(&database, &outbox, &with_keys(backlog).await).await;
        database.execute("UPDATE acemq_outbox SET attempts = 10 WHERE id = '1'").await;
        assert_eq!(ids(&claim(&outbox, 10).await), ["0"], "{blocked}");

        let later = keys.map(|key| (format!("<{key}>"), key.to_owned()));
        add(&database, &outbox, &with_keys(later.clone()).await).await;
        let others: Vec<_> = later.iter().filter(|it| it.1 != blocked).map(|it| &*it.0).collect();
        assert_eq!(ids(&claim(&outbox, 10).await), others, "{blocked}");
        database.execute("DELETE FROM acemq_outbox").await;
    }
}

#[database::test]
async fn continuation_waits_for_abandoned_claim() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add(&database, &outbox, &keyed(["a1", "b1", "a2", "b2"]).await).await;
    assert_eq!(ids(&claim(&outbox, 1).await), ["a1"]);
    assert_eq!(ids(&claim(&outbox, 1).await), ["b1"]);
    let next = ClaimRequest::new(10, LEASE).order(RelayOrder::PerOrderingKey).continuing();
    assert_eq!(ids(&outbox.claim(next).await.unwrap()), ["b2"]);
}

#[database::test]
async fn continuation_waits_for_relaxed_claim_of_same_store() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    add(&database, &outbox, &keyed(["a1", "b1", "a2", "b2"]).await).await;
    assert_eq!(ids(&claim(&outbox, 1).await), ["a1"]);
    assert_eq!(ids(&outbox.claim_batch(1, LEASE).await.unwrap()), ["b1"]);
    let next = ClaimRequest::new(10, LEASE).order(RelayOrder::PerOrderingKey).continuing();
    assert_eq!(ids(&outbox.claim(next).await.unwrap()), ["a2"]);
}

// promise: OB-31
#[database::test]
async fn relay_by_ordering_key_lists_only_holders_of_keyed_records() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    assert!(claim(&outbox, 1).await.is_empty());
    add(&database, &outbox, &keyed(["_1", "a1"]).await).await;
    for rivals in [0, 1] {
        outbox.clone().claim_batch(1, LEASE).await.unwrap();
        assert_eq!(outbox.other_relays().await.unwrap().len(), rivals);
    }
}

// promise: OB-12
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_replicas_keep_each_key_in_order() {
    const KEYS: u32 = 7;
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let orders = mq.publisher::<u32>("", "orders");
    let mut records = Vec::new();
    for n in 0..300 {
        let record = orders.record(&n);
        let record = if n < 50 { record } else { record.ordering_key((n % KEYS).to_string()) };
        records.push(record.await.unwrap());
    }
    add(&database, &outbox, &records).await;

    let relays = [(); 3].map(|()| OutboxRelay::builder(&mq, outbox.clone()).batch(10).start());
    // Shorter than the lease, so a batch that a replica did not release fails the test.
    let is_drained = async || outbox.pending_count().await.unwrap() == 0;
    eventually("the outbox is drained", LEASE * 3 / 4, is_drained).await;
    assert_eq!(relays.iter().map(OutboxRelay::published).sum::<u64>(), 300);
    let messages = broker.messages::<u32>("orders").await.unwrap();
    for key in 0..KEYS {
        let sent = messages.iter().map(|message| *message.payload());
        let sent: Vec<u32> = sent.filter(|n| *n >= 50 && n % KEYS == key).collect();
        assert!(sent.is_sorted(), "{sent:?}");
    }
    mq.close().await.unwrap();
}

#[database::test]
async fn unreadable_rows_delay_other_keys_by_one_batch() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mq = acemq::connect(format!("memory://{}", testkit::unique("unreadable"))).await.unwrap();
    mq.declare_queue(&Queue::new("d")).await.unwrap();
    add(&database, &outbox, &with_keys(["a", "b", "c", "d"].map(|id| (id, id))).await).await;
    database.execute("UPDATE acemq_outbox SET body_encoding = 'unknown' WHERE id <> 'd'").await;
    let relay = OutboxRelay::builder(&mq, outbox).order(RelayOrder::PerOrderingKey).build();
    relay.drain_once().await.unwrap();
    assert_eq!(relay.failed(), 3);
    assert_eq!(relay.drain().await.unwrap(), 1);
}
