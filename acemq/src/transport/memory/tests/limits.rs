//! What happens in its time.

use std::time::Duration;

use super::{bodies, consume, delivery, dial, publish, queue, to, with};
use crate::transport::memory::MemoryBroker;

// promise: BX-10
#[tokio::test(start_paused = true)]
async fn queue_expiry_works_under_paused_clock() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    let is_there = || broker.queue("passing").is_some();
    for kind in ["classic", "quorum"] {
        let passing = with(with(queue("passing"), "x-expires", 3_600_000), "x-queue-type", kind);
        link.declare_queue(&passing).await.unwrap();
        let hours = |hours: u64| tokio::time::sleep(Duration::from_secs(hours * 3_600 - 1));
        let mut consumer = consume(&link, "passing", 1).await;
        hours(48).await;
        assert!(is_there(), "it has a consumer");

        publish(&link, to("passing", "held")).await;
        let held = delivery(&mut consumer).await;
        consumer.cancel().await.unwrap();
        hours(1).await;
        assert!(is_there());
        hours(2).await;
        assert_eq!(is_there(), kind == "quorum", "its message is held");
        consumer.settler().ack(held.tag);
        hours(2).await;
        assert!(!is_there());
        link.declare_queue(&passing).await.unwrap();
        hours(1).await;
        assert!(is_there(), "its time begins anew");
        link.delete_queue("passing").await.unwrap();
    }
}

// promise: BX-10
#[tokio::test(start_paused = true)]
async fn pending_dead_letter_is_resent_after_three_minutes() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    let keeping = with(queue("work"), "x-queue-type", "quorum");
    let keeping = with(keeping, "x-overflow", "reject-publish");
    let keeping = with(keeping, "x-dead-letter-strategy", "at-least-once");
    let keeping = with(keeping, "x-dead-letter-exchange", "");
    link.declare_queue(&with(keeping, "x-dead-letter-routing-key", "dead")).await.unwrap();
    publish(&link, to("work", "rejected")).await;
    let mut consumer = consume(&link, "work", 1).await;
    let rejected = delivery(&mut consumer).await;
    consumer.settler().nack(rejected.tag, false);

    let minutes = |minutes: u64| tokio::time::sleep(Duration::from_secs(minutes * 60 + 1));
    minutes(4).await;
    let full = with(with(queue("dead"), "x-max-length", 1), "x-overflow", "reject-publish");
    link.declare_queue(&full).await.unwrap();
    publish(&link, to("dead", "in the way")).await;
    assert_eq!(bodies(&broker, "dead"), ["in the way"]);
    minutes(3).await;
    assert_eq!(bodies(&broker, "dead"), ["in the way"], "refused");
    link.purge_queue("dead").await.unwrap();
    minutes(1).await;
    assert_eq!(bodies(&broker, "dead"), [""; 0], "not before its time");
    minutes(3).await;
    assert_eq!(bodies(&broker, "dead"), ["rejected"], "once");
    minutes(10).await;
    assert_eq!(bodies(&broker, "dead"), ["rejected"], "once");
}

#[tokio::test(start_paused = true)]
async fn restart_resets_queue_expiry_timer() {
    let broker = MemoryBroker::new();
    let link = dial(&broker).await;
    link.declare_queue(&with(queue("passing"), "x-expires", 10_000)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(8)).await;
    broker.restart();
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert!(broker.queue("passing").is_some());
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert!(broker.queue("passing").is_none());
}
