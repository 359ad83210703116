//! Failing handlers.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{HandlerError, Message, RetryPolicy, outbox::OutboxStore};
use testkit::eventually;
use tokio::sync::{Barrier, Notify};

use super::{Handled, SOON, Shop, Transaction, database, handle, settled, take_effect};
use crate::support::record;

// promise: BX-8, ID-3
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_error_panic_or_timeout_rolls_back() {
    let shop = Shop::open().await;
    let outbox = shop.outbox.clone();
    let handler = move |message: Message<String>, mut transaction: Transaction| {
        let outbox = outbox.clone();
        async move {
            let order = format!("{}-{}", message.payload(), message.attempt());
            outbox.add(&mut transaction, &record(&order)).await?;
            take_effect(&mut transaction, &message).await?;
            match (message.attempt(), message.payload().as_str()) {
                (1, "fails") => Err(HandlerError::from("on purpose")),
                (1, "panics") => panic!("on purpose"),
                (1, "hangs") => std::future::pending().await,
                (_, "fatal") => Err(HandlerError::from(acemq::fatal("on purpose"))),
                _ => Ok(transaction),
            }
        }
    };
    let builder = shop
        .consumer()
        .retry(RetryPolicy::fixed(2, Duration::from_millis(1)))
        .handler_timeout(Duration::from_secs(2));
    let consumer = builder.start_in_transaction(shop.store.clone(), handler).await.unwrap();
    for id in ["fails", "panics", "hangs"] {
        shop.send(id).await;
    }
    settled(&consumer, 3).await;
    let counters = consumer.counters();
    assert_eq!((counters.retried, counters.duplicates), (3, 0));
    assert_eq!((shop.effects().await, shop.confirmed().await), (3, 3));
    assert_eq!(shop.outbox.pending_count().await.unwrap(), 3);

    shop.send("fatal").await;
    let reason = shop.dead_letter_reason().await;
    assert!(reason.contains("on purpose"), "{reason}");
    assert_eq!((shop.effects().await, shop.confirmed().await), (3, 3));
    consumer.close().await.unwrap();
    shop.assert_no_open_transaction(&shop.database.pool).await;
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_does_not_contend_with_previous_attempt() {
    let shop = Shop::open().await;
    let handler = async |message: Message<String>, mut transaction: Transaction| -> Handled {
        take_effect(&mut transaction, &message).await?;
        if message.attempt() < 5 {
            return Err(HandlerError::from("on purpose"));
        }
        Ok(transaction)
    };
    let builder = shop.consumer().retry(RetryPolicy::fixed(5, Duration::ZERO));
    let consumer = builder.start_in_transaction(shop.store.clone(), handler).await.unwrap();
    shop.send("o-1").await;
    settled(&consumer, 1).await;
    // It was rolled back before the retry was published.
    assert_eq!((consumer.counters().retried, consumer.counters().in_progress), (4, 0));
    assert_eq!(shop.effects().await, 1);
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_consumer_rolls_back_and_next_handles() {
    let shop = Shop::open().await;
    let pool = shop.database.another_pool().await;
    let begun = Arc::new(Notify::new());
    let began = Arc::clone(&begun);
    let handler = move |message: Message<String>, mut transaction: Transaction| {
        let began = Arc::clone(&began);
        async move {
            take_effect(&mut transaction, &message).await?;
            began.notify_one();
            std::future::pending::<Handled>().await
        }
    };
    let store = super::Idempotency::new(pool.clone());
    let consumer = shop.consumer().start_in_transaction(store, handler).await.unwrap();
    shop.send("o-1").await;
    tokio::time::timeout(SOON, begun.notified()).await.unwrap();
    drop(consumer);

    let consumer = shop.consumer().start_in_transaction(shop.store.clone(), handle).await.unwrap();
    settled(&consumer, 1).await;
    assert_eq!((shop.effects().await, shop.confirmed().await), (1, 1));
    shop.assert_no_open_transaction(&pool).await;
}

#[database::test]
async fn leaked_transaction_is_logged_and_rolled_back() {
    let shop = Shop::open().await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let kept = Arc::new(Mutex::new(Vec::new()));
    let keep = Arc::clone(&kept);
    let handler = move |message: Message<String>, mut transaction: Transaction| {
        let keep = Arc::clone(&keep);
        async move {
            take_effect(&mut transaction, &message).await?;
            if message.attempt() > 1 {
                return Ok(transaction);
            }
            keep.lock().unwrap().push(transaction);
            Err(HandlerError::from("on purpose"))
        }
    };
    let pool = shop.database.another_pool().await;
    let store = super::Idempotency::new(pool.clone());
    let builder = shop.consumer().retry(RetryPolicy::fixed(2, Duration::from_millis(1)));
    let consumer = builder.start_in_transaction(store, handler).await.unwrap();
    shop.send("o-1").await;
    eventually("it is reported", SOON, async || {
        !log.lines_with(&["still holds its transaction"]).is_empty()
    })
    .await;
    assert_eq!(shop.effects().await, 0);
    kept.lock().unwrap().clear();
    settled(&consumer, 1).await;
    assert_eq!((shop.effects().await, shop.confirmed().await), (1, 1));
    shop.assert_no_open_transaction(&pool).await;
}

#[database::server_test(flavor = "multi_thread", worker_threads = 2)]
async fn swapped_transactions_fail_both_handlers() {
    let shop = Shop::open().await;
    let (places, both) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Barrier::new(2)));
    let handler = move |message: Message<String>, mut transaction: Transaction| {
        let (places, both) = (Arc::clone(&places), Arc::clone(&both));
        async move {
            take_effect(&mut transaction, &message).await?;
            places.lock().unwrap().push((message.id().to_owned(), transaction));
            both.wait().await;
            let mut places = places.lock().unwrap();
            let others = places.iter().position(|(id, _)| id != message.id()).unwrap();
            Ok(places.swap_remove(others).1)
        }
    };
    let builder = shop.consumer().concurrency(2);
    let consumer = builder.start_in_transaction(shop.store.clone(), handler).await.unwrap();
    shop.send("o-1").await;
    shop.send("o-2").await;
    eventually("both are set aside", SOON, async || consumer.counters().rejected == 2).await;
    assert_eq!((shop.effects().await, shop.confirmed().await), (0, 0));
    consumer.close().await.unwrap();
    shop.assert_no_open_transaction(&shop.database.pool).await;
}
