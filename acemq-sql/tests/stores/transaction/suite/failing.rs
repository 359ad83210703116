//! Failing handlers.

use std::{sync::Arc, time::Duration};

use acemq::{HandlerError, Message, RetryPolicy, outbox::OutboxStore};
use tokio::sync::Notify;

use super::{Handled, SOON, Shop, Transaction, database, handle, settled, take_effect};
use crate::support::record;

// promise: BX-8, ID-3
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_error_panic_or_timeout_rolls_back() {
    let shop = Shop::open().await;
    let outbox = shop.outbox.clone();
    let handler = async move |message: Message<String>, transaction: &mut Transaction| -> Handled {
        let order = format!("{}-{}", message.payload(), message.attempt());
        outbox.add(transaction, &record(&order)).await?;
        take_effect(transaction, &message).await?;
        match (message.attempt(), message.payload().as_str()) {
            (1, "fails") => Err(HandlerError::from("on purpose")),
            (1, "panics") => panic!("on purpose"),
            (1, "hangs") => std::future::pending().await,
            (_, "fatal") => Err(HandlerError::from(acemq::fatal("on purpose"))),
            _ => Ok(()),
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
    let handler = async |message: Message<String>, transaction: &mut Transaction| -> Handled {
        take_effect(transaction, &message).await?;
        if message.attempt() < 5 {
            return Err(HandlerError::from("on purpose"));
        }
        Ok(())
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
    let handler = async move |message: Message<String>, transaction: &mut Transaction| -> Handled {
        take_effect(transaction, &message).await?;
        began.notify_one();
        std::future::pending::<Handled>().await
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
