//! The keys that a handler's own commit leaves behind.

use std::time::Duration;

use crate::support::untyped;
use acemq::{
    HandlerError, Message,
    consume::{
        BatchTransactionalStore as _, TransactionClaim, Transactional as _, TransactionalStore as _,
    },
    idempotency::TypedKey,
};
use testkit::eventually;

use super::{COMMITS, Handled, Idempotency, SOON, Shop, Transaction, database};

async fn is_parked(store: &Idempotency, key: &str) -> bool {
    match store.begin(&TypedKey::untyped(key), SOON).await.unwrap() {
        Ok(TransactionClaim::AlreadyConfirmed) => false,
        Ok(_) => panic!("{key} has not committed"),
        Err(reason) => reason.to_string().contains("committed the transaction itself"),
    }
}

// promise: BX-19
#[database::test]
async fn own_commit_in_batch_parks_its_messages_but_no_duplicate() {
    for fails in [true, false] {
        let shop = Shop::open().await;
        let store = Idempotency::new(shop.database.pool_of_one().await);
        let earlier = store.begin_batch(&untyped(&["done $1"]), SOON).await.unwrap();
        store.commit(earlier.transaction).await.unwrap();

        let mut batch = store.begin_batch(&untyped(&["a", "b", "done $1"]), SOON).await.unwrap();
        sqlx::raw_sql(COMMITS).execute(&mut *batch.transaction).await.unwrap();
        if fails {
            assert!(!store.roll_back(batch.transaction).await);
        } else {
            store.commit(batch.transaction).await.unwrap_err();
        }

        // A later batch that contains the key does not finish it.
        let later = store.begin_batch(&untyped(&["a", "c"]), SOON).await.unwrap();
        store.commit(later.transaction).await.unwrap();
        for (key, expected) in [("a", true), ("b", true), ("c", false), ("done $1", false)] {
            assert_eq!(is_parked(&store, key).await, expected, "{key}, fails: {fails}");
        }
    }
}

// promise: BX-19
#[database::test]
async fn own_commit_after_takeover_parks_message() {
    let shop = Shop::open().await;
    shop.write_row("o-1", "CONFIRMED", database::PAST).await;
    let forgetting = shop.store.clone().retention(Duration::from_hours(24));
    let claim = forgetting.begin(&TypedKey::untyped(shop.key("o-1")), SOON).await.unwrap().unwrap();
    let TransactionClaim::Owned(mut transaction) = claim else { panic!("it expired") };
    sqlx::raw_sql(COMMITS).execute(&mut *transaction).await.unwrap();
    forgetting.roll_back(transaction).await;
    assert!(is_parked(&shop.store, &shop.key("o-1")).await);
}

#[database::test]
async fn copy_that_overtakes_failed_handler_leaves_plain_duplicate() {
    let shop = Shop::open().await;
    let replica = Idempotency::new(shop.database.another_pool().await);
    let failing = shop.store.begin_batch(&untyped(&["a"]), SOON).await.unwrap();
    let copy = async {
        let copy = replica.begin_batch(&untyped(&["a"]), SOON).await.unwrap();
        replica.commit(copy.transaction).await.unwrap();
    };
    tokio::join!(copy, shop.store.roll_back(failing.transaction));
    assert!(!is_parked(&shop.store, "a").await);
}

// promise: BX-19
#[database::test]
async fn commit_and_begin_in_failed_batch_parks_or_warns_of_each_message() {
    async fn commit_then_fail(_: Vec<Message<String>>, open: &mut Transaction) -> Handled {
        sqlx::Executor::execute(&mut **open, "COMMIT; BEGIN").await?;
        Err(HandlerError::from("on purpose"))
    }
    let (log, _guard) = testkit::logs::of_this_thread();
    let shop = Shop::open().await;
    shop.write_row("done", "CONFIRMED", database::FUTURE).await;
    for id in ["a", "done", "b"] {
        shop.send(id).await;
    }
    let batch = shop.consumer().batch(3, SOON);
    let consumer = batch.start_in_transaction(shop.store.clone(), commit_then_fail).await.unwrap();
    eventually("all are settled", SOON, async || {
        let counters = consumer.counters();
        counters.duplicates + counters.parked == 3
    })
    .await;
    let warnings = log.lines_with(&["WARN", "skipped the retry of a failed message"]);
    assert_eq!(warnings.len() as u64 + consumer.counters().parked, 2, "{warnings:?}");
}
