//! Different messages with one id.

use acemq::{Consumer, HandlerError, Message, idempotency::MemoryIdempotencyStore};
use testkit::eventually;

use super::{
    Handled, MOMENT, SOON, Shop, Transaction,
    database::{self, FUTURE},
    handle,
};

async fn send(shop: &Shop, id: &str, message_type: &str) {
    shop.mq.send_to_queue(&shop.queue, "17").id(id).message_type(message_type).await.unwrap();
}

/// Waits for this many acknowledged and parked messages, and returns the number of duplicates.
async fn duplicates(shop: &Shop, consumer: &Consumer, acknowledged: u64, parked: u64) -> u64 {
    eventually("every message is settled", SOON, async || {
        let counters = consumer.counters();
        counters.acknowledged + counters.parked == acknowledged + parked && counters.in_flight == 0
    })
    .await;
    assert_eq!(shop.ready(".parked").await, parked);
    consumer.counters().duplicates
}

async fn start(shop: &Shop, kind: &str) -> Consumer {
    let (consumer, store) = (shop.consumer(), shop.store.clone());
    let accept = async |_: Message<String>| Ok::<_, HandlerError>(());
    let accept_all = async |_: Vec<Message<String>>| Ok::<_, HandlerError>(());
    let commit_all = async |_: Vec<Message<String>>, _: &mut Transaction| -> Handled { Ok(()) };
    match kind {
        "transaction" => consumer.start_in_transaction(store, handle).await,
        "batch" => consumer.batch(4, MOMENT).start_in_transaction(store, commit_all).await,
        "lease" => consumer.idempotent(store).start(accept).await,
        "leases" => consumer.idempotent(store).batch(4, MOMENT).start(accept_all).await,
        _ => consumer.idempotent(MemoryIdempotencyStore::new()).start(accept).await,
    }
    .unwrap()
}

#[database::test]
async fn same_id_with_other_type_is_parked() {
    let shop = Shop::open().await;
    let long = |end| format!("{}.{end}", "ü".repeat(100));
    let types = ["order.created".to_owned(), "it's $1".to_owned(), long(1), long(2)];
    for kind in ["transaction", "batch", "lease", "leases", "memory"] {
        let send_all = async |shift: usize| {
            for number in 0..4 {
                send(&shop, &format!("{kind}-{number}"), &types[(number + shift) % 4]).await;
            }
        };
        send_all(0).await;
        let consumer = start(&shop, kind).await;
        assert_eq!(duplicates(&shop, &consumer, 4, 0).await, 0, "{kind}");
        send_all(1).await;
        send_all(0).await;
        assert_eq!(duplicates(&shop, &consumer, 8, 4).await, 4, "{kind}");
        consumer.close().await.unwrap();

        let parked = format!("{}.parked", shop.queue);
        let first = shop.mq.peek(&*parked).find(&format!("{kind}-0")).await.unwrap().unwrap();
        let reason = first.envelope().error().unwrap();
        assert!(types[..2].iter().all(|it| reason.contains(it)), "{reason}");
        shop.mq.purge_queue(&parked).await.unwrap();
    }
}

#[database::test]
async fn key_recorded_without_type_matches_any_type() {
    let shop = Shop::open().await;
    shop.write_row("old", "CONFIRMED", FUTURE).await;
    let consumer = start(&shop, "transaction").await;
    send(&shop, "old", "order.created").await;
    assert_eq!(duplicates(&shop, &consumer, 1, 0).await, 1);
}

#[database::test]
async fn custom_key_deduplicates_across_types() {
    let shop = Shop::open().await;
    let consumer = shop.consumer().idempotency_key(|message| message.payload().clone());
    let consumer = consumer.start_in_transaction(shop.store.clone(), handle).await.unwrap();
    send(&shop, "a", "order.created").await;
    send(&shop, "b", "order.imported").await;
    assert_eq!(duplicates(&shop, &consumer, 2, 0).await, 1);
}
