//! Relaying records that have an ordering key.

use std::time::Duration;

use acemq::{
    OutboxRelay, Queue,
    outbox::{MemoryOutboxStore, RelayOrder::PerOrderingKey},
    testing::MemoryBroker,
};
use testkit::eventually;
use tokio::time::sleep;

use super::{fixture::connected, ordering::payloads};
use crate::consumer::fixture::SOON;

// promise: OB-10
// promise: OB-12
#[tokio::test(start_paused = true)]
async fn failed_record_blocks_its_ordering_key_across_routing_keys() {
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    let outbox = MemoryOutboxStore::new();
    for (queue, key, number) in [("late", "a", 1), ("orders", "a", 2), ("orders", "b", 3)] {
        let publisher = mq.publisher::<u8>("", queue);
        outbox.add(&publisher.record(&number).ordering_key(key).await.unwrap());
    }
    let relay = OutboxRelay::builder(&mq, outbox.clone()).order(PerOrderingKey).start();
    sleep(Duration::from_millis(100)).await;
    assert_eq!(payloads(&broker, "orders"), ["3"]);

    mq.declare_queue(&Queue::new("late")).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(payloads(&broker, "late"), ["1"]);
    assert_eq!(payloads(&broker, "orders"), ["3", "2"]);
    relay.close().await.unwrap();
}

// promise: OB-10
#[tokio::test(start_paused = true)]
async fn other_record_passes_busy_keys() {
    const BACKLOG: u32 = 2_000;
    for keys in [1, 10, 50] {
        let broker = MemoryBroker::new();
        let mq = connected(&broker).await;
        let outbox = MemoryOutboxStore::new();
        let orders = mq.publisher::<u32>("", "orders");
        for number in 0..BACKLOG {
            let key = (number % keys).to_string();
            outbox.add(&orders.record(&number).ordering_key(key).await.unwrap());
        }
        outbox.add(&orders.record(&BACKLOG).await.unwrap());
        let relay = OutboxRelay::builder(&mq, outbox).start();
        eventually("all are published", SOON, async || relay.published() > BACKLOG.into()).await;

        let messages = broker.messages::<u32>("orders").await.unwrap();
        let mut sent = Vec::from_iter(messages.iter().map(|message| *message.payload()));
        let position = sent.iter().position(|number| *number == BACKLOG).unwrap();
        assert!(position < 300, "it followed {position} records of {keys} keys");
        sent.remove(position);
        sent.sort_by_key(|number| number % keys);
        assert!(sent.is_sorted_by_key(|number| (number % keys, *number)));
        mq.close().await.unwrap();
    }
}
