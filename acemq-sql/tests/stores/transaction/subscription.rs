//! Subscriptions whose handlers borrow the transaction.

use acemq::{HandlerError, Message, consume::Router};
use acemq_sql::PostgresTx;
use testkit::{eventually, unique};

use super::{
    database::Idempotency,
    suite::{SOON, Shop, settled},
};

async fn book(order: Message<String>, tx: &mut PostgresTx) -> Result<(), HandlerError> {
    let insert = sqlx::query("INSERT INTO effects VALUES ($1)");
    insert.bind(order.payload()).execute(&mut **tx).await?;
    match order.payload().as_str() {
        "refused" => Err(acemq::fatal("no such card").into()),
        _ => Ok(()),
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn handlers_with_and_without_state_commit_or_roll_back() {
    let shop = Shop::open().await;
    let with_state =
        async |_: u8, order: Message<String>, tx: &mut PostgresTx| book(order, tx).await;
    let router = Router::with_state(0_u8).on("plain", book).on("state", with_state);
    let router = router.ignore("retired");
    let subscribe = shop.mq.subscribe(&shop.queue, router);
    let consumer = subscribe.in_transaction(shop.store.clone()).await.unwrap();
    for message_type in ["plain", "state", "retired"] {
        for order in ["refused", "o-1"] {
            shop.mq.send_to_queue(&shop.queue, order).message_type(message_type).await.unwrap();
        }
    }
    settled(&consumer, 4).await;
    assert_eq!((shop.effects().await, shop.confirmed().await), (2, 4));
    assert_eq!(consumer.counters().rejected, 2);
}

// promise: OR-11
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn replica_without_its_database_hands_its_ordered_queue_over() {
    let url = testkit::amqp4_url();
    let shop = Shop::open_at(&url).await;
    shop.database.execute("ALTER TABLE effects ADD position serial").await;
    let (proxy, distant) = shop.database.distant_pool().await;
    let (queue, mut replicas) = (unique("ledger"), Vec::new());
    for inbox in [Idempotency::new(distant), shop.store.clone(), shop.store.clone()] {
        let subscribe = shop.mq.subscribe(&queue, Router::new().on(&queue, book));
        replicas.push(subscribe.ordered().concurrency(4).in_transaction(inbox).await.unwrap());
    }
    // No call fails for 30 seconds, as behind a firewall that drops packets.
    proxy.as_ref().unwrap().stall();
    for number in 1..=50 {
        shop.mq.send_to_queue(&queue, &number.to_string()).ordering_key("a").await.unwrap();
    }
    eventually("another replica has handled all", SOON, async || shop.effects().await == 50).await;
    assert_eq!(shop.database.count("effects WHERE id = position::text").await, 50);
    assert!(replicas.iter().all(|it| it.counters().retried == 0));
    for replica in &replicas {
        replica.close().await.unwrap();
    }
    for name in [&queue, &shop.queue] {
        for suffix in ["", ".dlq", ".parked"] {
            shop.mq.delete_queue(&format!("{name}{suffix}")).await.unwrap();
        }
    }
}
