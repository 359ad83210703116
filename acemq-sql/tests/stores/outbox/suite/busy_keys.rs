//! Records behind the backlog of busy ordering keys.

use acemq::{OutboxRelay, Queue, testing::MemoryBroker};
use testkit::eventually;

use super::{
    LEASE, add,
    database::{self, Database},
};

/// More than a relay claims or scans at once.
const BACKLOG: u32 = 1_500;

/// Relays the backlog, whose keys are `key_of` their number, and one later record of another key.
async fn assert_other_record_passes(key_of: fn(u32) -> String) {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let orders = mq.publisher::<u32>("", "orders");
    let mut records = Vec::new();
    for number in 0..BACKLOG {
        records.push(orders.record(&number).ordering_key(key_of(number)).await.unwrap());
    }
    add(&database, &outbox, &records).await;
    add(&database, &outbox, &[orders.record(&BACKLOG).ordering_key("other").await.unwrap()]).await;

    let relay = OutboxRelay::builder(&mq, outbox).start();
    eventually("all are published", LEASE, async || relay.published() > BACKLOG.into()).await;
    let messages = broker.messages::<u32>("orders").await.unwrap();
    let mut sent = Vec::from_iter(messages.iter().map(|message| *message.payload()));
    let position = sent.iter().position(|number| *number == BACKLOG).unwrap();
    assert!(position < 300, "the other record followed {position} of the backlog");
    sent.remove(position);
    let mut expected = Vec::from_iter(0..BACKLOG);
    for numbers in [&mut sent, &mut expected] {
        numbers.sort_by_cached_key(|number| key_of(*number));
    }
    assert_eq!(sent, expected);
    mq.close().await.unwrap();
}

// promise: OB-10
#[database::test]
async fn other_record_passes_busy_key() {
    assert_other_record_passes(|_| "busy".to_owned()).await;
}

#[database::test]
async fn other_record_passes_busy_key_that_json_escapes() {
    assert_other_record_passes(|_| "busy\\\"".to_owned()).await;
}

#[database::test]
async fn other_record_passes_ten_interleaved_busy_keys() {
    assert_other_record_passes(|number| (number % 10).to_string()).await;
}

#[database::test]
async fn other_record_passes_ten_consecutive_busy_keys() {
    assert_other_record_passes(|number| (number * 10 / BACKLOG).to_string()).await;
}
