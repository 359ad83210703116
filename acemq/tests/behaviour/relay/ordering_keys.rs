//! Relaying records that have an ordering key.

use std::time::Duration;

use acemq::{
    OutboxRelay, Queue,
    outbox::{MemoryOutboxStore, RelayOrder::PerOrderingKey},
    testing::MemoryBroker,
};
use tokio::time::sleep;

use super::{fixture::connected, ordering::payloads};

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
