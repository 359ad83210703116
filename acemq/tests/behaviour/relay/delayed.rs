//! Delayed records in the in-memory outbox.

use std::time::Duration;

use acemq::{
    Message, OutboxRelay,
    outbox::{
        MemoryOutboxStore, OutboxStore,
        RelayOrder::{PerOrderingKey, Relaxed, Strict},
    },
    testing::MemoryBroker,
};
use tokio::{sync::mpsc, time::sleep};

use super::fixture::{connected, in_queue};
use crate::consumer::fixture::{next, recorder};

const DAY: Duration = Duration::from_secs(86_400);
const POLL: Duration = Duration::from_secs(1);
const MOMENT: Duration = Duration::from_millis(10);

// promise: OB-32
#[tokio::test(start_paused = true)]
async fn delayed_record_arrives_within_one_poll_of_its_time() {
    for order in [Relaxed, Strict, PerOrderingKey] {
        let broker = MemoryBroker::new();
        let mq = connected(&broker).await;
        let (outbox, orders) = (MemoryOutboxStore::new(), mq.publisher::<u8>("", "orders"));
        let relay = OutboxRelay::builder(&mq, outbox.clone()).order(order).start();
        let delay = Duration::from_millis(60_500);
        outbox.add(&orders.record(&1).ordering_key("o-1").after(delay).await.unwrap());
        outbox.add(&orders.record(&2).ordering_key("o-1").await.unwrap());

        sleep(delay - MOMENT).await;
        let counts = outbox.counts().await.unwrap();
        assert_eq!((counts.scheduled, counts.pending(), counts.oldest), (1, 0, None), "{order:?}");
        assert_eq!(in_queue(&broker), 1, "{order:?}");
        sleep(MOMENT + POLL).await;
        assert_eq!(in_queue(&broker), 2, "{order:?}");
        relay.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn delay_does_not_count_towards_message_age() {
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    let outbox = MemoryOutboxStore::new();
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).poll(DAY / 24).start();
    let (ages, mut received) = mpsc::unbounded_channel();
    let handler = move |message: Message<u8>| {
        ages.send(message.age()).unwrap();
        async { Ok(()) }
    };
    let _consumer = mq.consumer("orders").start(handler).await.unwrap();

    outbox.add(&mq.publisher::<u8>("", "orders").record(&1).after(DAY).await.unwrap());
    assert!(received.recv().await.unwrap() < DAY / 12);
    mq.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn time_in_outbox_counts_towards_message_age() {
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    let outbox = MemoryOutboxStore::new();
    let codes = mq.publisher::<u8>("", "orders");
    outbox.add(&codes.record(&1).await.unwrap());
    sleep(DAY).await;

    let (record, mut seen) = recorder::<u8>();
    let _consumer = mq.consumer("orders").start(record).await.unwrap();
    let _relay = OutboxRelay::builder(&mq, outbox).start();
    assert!(next(&mut seen).await.age() > DAY / 2);
    mq.close().await.unwrap();
}

// promise: OB-33
#[tokio::test(start_paused = true)]
async fn cancelled_record_is_not_published() {
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    let (outbox, orders) = (MemoryOutboxStore::new(), mq.publisher::<u8>("", "orders"));
    let relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    for id in ["paid", "unpaid"] {
        outbox.add(&orders.record(&1).id(id).after(POLL).await.unwrap());
    }
    assert!(outbox.cancel("paid"));
    sleep(POLL * 3).await;
    assert_eq!(in_queue(&broker), 1);
    assert!(!outbox.cancel("unpaid") && !outbox.cancel("paid"));
    relay.close().await.unwrap();
}
