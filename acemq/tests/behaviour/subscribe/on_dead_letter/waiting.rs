//! A failed order that has had its call, and waits because its dead-letter queue is full.

use acemq::{Queue, topology::Overflow};
use tokio::time::sleep;

use super::*;

const CALL: &str = "fatal: the handler rejected it: blocked";

async fn client_with_full_dlq() -> (MemoryBroker, Client) {
    let (broker, mq) = client().await;
    let full = Queue::new("billing.dlq").classic().max_length(1);
    mq.declare_queue(&full.overflow(Overflow::RejectPublish)).await.unwrap();
    mq.send_to_queue("billing.dlq", "older").await.unwrap();
    (broker, mq)
}

// promise: RT-11
#[tokio::test(start_paused = true)]
async fn restarts_repeat_neither_handler_nor_call() {
    for is_ordered in [false, true] {
        let ((broker, mq), shop) = (client_with_full_dlq().await, Shop::default());
        let adapt = |it: Subscribe| if is_ordered { it.ordered() } else { it };
        let consumer = adapt(shop.subscribe(&mq, "billing")).await.unwrap();
        place(&mq, "billing", "fatal").await;
        shop.reasons(1).await;
        consumer.close().await.unwrap();

        // This release would charge the order.
        let fixed = || {
            let charge = async |_: Message<String>| anyhow::Ok(());
            let subscribe = mq.subscribe("billing", Router::new().on(PLACED, charge));
            adapt(subscribe.on_dead_letter(shop.router()))
        };
        let consumer = fixed().await.unwrap();
        sleep(HOUR).await;
        consumer.close().await.unwrap();
        mq.purge_queue("billing.dlq").await.unwrap();
        let consumer = fixed().await.unwrap();
        broker.wait_until_idle(HOUR).await.unwrap();
        assert_eq!(shop.reasons(1).await, [CALL]);
        let letters = mq.peek("billing.dlq").messages().await.unwrap();
        let reasons = Vec::from_iter(letters.iter().map(|letter| letter.reason().unwrap()));
        assert_eq!(reasons, ["the handler rejected it: blocked"]);

        assert_eq!(
            mq.replay("billing").allow_reorder().await.unwrap().into_result().unwrap().moved,
            1
        );
        broker.wait_until_idle(HOUR).await.unwrap();
        assert_eq!(consumer.counters().acknowledged, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn expiry_causes_no_second_call() {
    let ((broker, mq), shop) = (client_with_full_dlq().await, Shop::default());
    let subscribe = || shop.subscribe(&mq, "billing").queue(|queue| queue.message_ttl(SOON));
    let consumer = subscribe().await.unwrap();
    place(&mq, "billing", "fatal").await;
    shop.reasons(1).await;
    consumer.close().await.unwrap();
    mq.purge_queue("billing.dlq").await.unwrap();
    sleep(HOUR).await;

    let _consumer = subscribe().await.unwrap();
    broker.wait_until_idle(HOUR).await.unwrap();
    assert_eq!(broker.queue("billing.dlq").unwrap().len(), 1);
    assert_eq!(shop.reasons(1).await, [CALL]);
}
