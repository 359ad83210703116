//! A transactional consumer with claimed, confirmed and expired keys.

use std::time::Duration;

use acemq::{
    ErrorKind,
    consume::{TransactionClaim, Transactional as _, TransactionalStore as _},
    idempotency::{IdempotencyStore as _, TypedKey},
};
use testkit::eventually;

use super::{
    Idempotency, MOMENT, SOON, Shop,
    database::{self, FUTURE, PAST},
    handle, settled,
};

// promise: ID-6, ID-15, ID-17, ID-18
#[database::test]
async fn expired_key_is_rehandled_and_takeover_warns() {
    let shop = Shop::open().await;
    let (log, _guard) = testkit::logs::of_this_thread();
    shop.write_row("dead", "CLAIMED", PAST).await;
    shop.write_row("old", "CONFIRMED", PAST).await;
    shop.write_row("done", "CONFIRMED", FUTURE).await;
    let store = shop.store.clone().retention(Duration::from_hours(24));
    let consumer = shop.consumer().start_in_transaction(store, handle).await.unwrap();
    for id in ["dead", "old", "done"] {
        shop.send(id).await;
    }
    settled(&consumer, 3).await;
    assert_eq!(consumer.counters().duplicates, 1);
    // The third is retained for only one more hour.
    assert_eq!((shop.effects().await, shop.confirmed().await), (2, 2));
    let taken = log.lines_with(&["WARN", "took over"]);
    assert_eq!(taken.len(), 1, "{taken:?}");
    assert!(taken[0].contains(&shop.key("dead")), "{taken:?}");
}

// promise: ID-17
#[database::test]
async fn default_inbox_skips_old_key_until_it_is_purged() {
    let shop = Shop::open().await;
    shop.write_row("old", "CONFIRMED", PAST).await;
    shop.write_row("dead", "CLAIMED", PAST).await;
    let consumer = shop.consumer().start_in_transaction(shop.store.clone(), handle).await.unwrap();
    shop.send("old").await;
    shop.send("dead").await;
    settled(&consumer, 2).await;
    assert_eq!((shop.effects().await, consumer.counters().duplicates), (1, 1));

    assert_eq!(shop.store.purge_expired().await.unwrap(), 1);
    shop.send("old").await;
    settled(&consumer, 3).await;
    assert_eq!(shop.effects().await, 2);
}

// promise: ID-5, ID-6
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_lease_defers_message_until_released() {
    let shop = Shop::open().await;
    let acemq::idempotency::Claim::Owned(lease) =
        shop.store.try_claim(&shop.key("o-1")).await.unwrap()
    else {
        panic!("a new key")
    };
    let consumer = shop.consumer().start_in_transaction(shop.store.clone(), handle).await.unwrap();
    shop.send("o-1").await;
    eventually("it goes round", SOON, async || consumer.counters().in_progress >= 3).await;
    assert_eq!(shop.effects().await, 0);
    shop.store.release(&lease).await.unwrap();
    settled(&consumer, 1).await;
    let counters = consumer.counters();
    assert_eq!((counters.duplicates, counters.retried), (0, 0));
    assert_eq!((shop.effects().await, shop.confirmed().await), (1, 1));
}

// promise: ID-5, BX-8
#[database::server_test(flavor = "multi_thread", worker_threads = 2)]
async fn key_in_open_transaction_defers_until_it_ends() {
    let shop = Shop::open().await;
    // Another process.
    let other = Idempotency::new(shop.database.another_pool().await);
    let consumer = shop.consumer().start_in_transaction(shop.store.clone(), handle).await.unwrap();
    for (id, commits) in [("undone", false), ("done", true)] {
        let before = consumer.counters();
        let begun = other.begin(&TypedKey::untyped(shop.key(id)), MOMENT).await.unwrap().unwrap();
        let TransactionClaim::Owned(transaction) = begun else { panic!("a new key") };
        shop.send(id).await;
        eventually("it goes round", SOON, async || {
            consumer.counters().in_progress > before.in_progress
        })
        .await;
        if commits {
            other.commit(transaction).await.unwrap();
        } else {
            other.roll_back(transaction).await;
        }
        settled(&consumer, before.acknowledged + 1).await;
        let duplicates = consumer.counters().duplicates - before.duplicates;
        assert_eq!(duplicates, u64::from(commits));
    }
    assert_eq!(shop.effects().await, 1);
    assert_eq!(consumer.counters().retried, 0);
}

// promise: ID-10
#[database::test]
async fn begin_failure_is_error_not_claim_result() {
    let shop = Shop::open().await;
    let begin = async |store: &Idempotency| {
        store.begin(&TypedKey::untyped(shop.key("o-1")), MOMENT).await.map(drop)
    };
    begin(&shop.store).await.unwrap();
    shop.database.execute("DROP TABLE acemq_idempotency").await;
    let error = begin(&shop.store).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
    let unseen = Idempotency::new(shop.database.pool.clone());
    assert!(!begin(&unseen).await.unwrap_err().is_transient());
    shop.assert_no_open_transaction(&shop.database.pool).await;
    shop.database.pool.close().await;
    assert!(begin(&shop.store).await.unwrap_err().is_transient());
}
