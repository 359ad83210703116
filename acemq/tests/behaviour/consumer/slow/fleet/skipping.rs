//! The guide's procedure for getting an ordered queue past a message that never succeeds.

use acemq::Queue;

use super::{
    REPLICAS, on_rabbitmq_4,
    processes::Fleet,
    replica::{Config, HOPELESS, Kind, POISON, Step},
};
use crate::support::Broker;

/// Queues `payload`, then 60 messages of which the even ones share its key. Also returns the
/// entry that skips it.
async fn blocked_by(broker: &Broker, kind: Kind, payload: i32) -> (Fleet, String) {
    let fleet = Fleet::new(broker, Config { kind, ..Config::default() }, Queue::ordered).await;
    let queue = &fleet.config.queue;
    for payload in [payload].into_iter().chain(0..60) {
        let send = fleet.mq.send_to_queue(queue, &payload).id(format!("m-{payload}"));
        send.ordering_key((payload % 2).to_string()).await.unwrap();
    }
    let entry = format!("{queue}/m-{payload}");
    (fleet, entry)
}

async fn assert_only_one_skipped(mut fleet: Fleet) {
    fleet.until_handled(60).await;
    let (even, odd): (Vec<_>, Vec<_>) = fleet.handled().into_iter().partition(|it| it % 2 == 0);
    assert!(even.is_sorted() && odd.is_sorted(), "{even:?}, {odd:?}");
    let dead = fleet.mq.peek(fleet.dead_letters()).messages().await.unwrap();
    let reasons = Vec::from_iter(dead.iter().map(|it| it.reason()));
    assert_eq!(reasons, [Some("skipped by ACEMQ_SKIP_MESSAGES")]);
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn listed_message_that_crashes_the_process_joins_no_batch() {
    on_rabbitmq_4(async |broker| {
        let (mut fleet, entry) = blocked_by(&broker, Kind::RetryForeverInBatches, POISON).await;
        fleet.start(REPLICAS).await;
        fleet.until("they crash in a loop", async |it| it.crashes > 25).await;
        fleet.skip_messages = entry;
        assert_only_one_skipped(fleet).await;
    })
    .await;
}

mod soak {
    use super::*;

    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn rolling_restart_skips_only_the_listed_message() {
        on_rabbitmq_4(async |broker| {
            let (mut fleet, entry) = blocked_by(&broker, Kind::RetryForever, HOPELESS).await;
            fleet.start(REPLICAS).await;
            // The other key stops when the failing one holds the whole prefetch.
            fleet.until_handled(18).await;
            fleet.skip_messages = entry;
            fleet.rolling_restart().await;
            fleet.until_handled(60).await;
            fleet.stop_all().await;
            assert_eq!(fleet.count(Step::Handled), 60);
            assert_only_one_skipped(fleet).await;
        })
        .await;
    }

    #[tokio::test]
    #[ignore = "needs RabbitMQ"]
    async fn one_restart_skips_every_message_of_a_key_or_type() {
        on_rabbitmq_4(async |broker| {
            let config = Config { kind: Kind::RetryForever, ..Config::default() };
            let mut fleet = Fleet::new(&broker, config, Queue::ordered).await;
            let (mq, queue) = (&fleet.mq, &fleet.config.queue);
            for payload in 0..10 {
                mq.send_to_queue(queue, &HOPELESS).ordering_key("suspended").await.unwrap();
                mq.send_to_queue(queue, &HOPELESS).message_type("retired").await.unwrap();
                mq.send_to_queue(queue, &payload).ordering_key("healthy").await.unwrap();
            }
            fleet.skip_messages = format!("{queue}/key=suspended,{queue}/type=retired");
            fleet.start(1).await;
            fleet.until_handled(10).await;
            let is_skipped = async |it: &Fleet| {
                it.mq.inspect_queue(&it.dead_letters()).await.unwrap().unwrap().messages == 20
            };
            fleet.until("the others are dead-lettered", is_skipped).await;
            assert_eq!(fleet.handled(), Vec::from_iter(0..10));
        })
        .await;
    }
}
