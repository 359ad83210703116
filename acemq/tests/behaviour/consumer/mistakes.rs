//! Warnings about setups in which a failed message does not go where its author expects.

use std::time::Duration;

use acemq::{HandlerError, Message, Queue, consume::Router};
use testkit::logs;

use crate::{on_every_broker, support::Broker};

async fn accept(_: Message<u32>) -> Result<(), HandlerError> {
    Ok(())
}

async fn warnings_of<T>(start: impl IntoFuture<Output = acemq::Result<T>>) -> Vec<String> {
    let (log, _guard) = logs::of_this_thread();
    let _started = start.await.unwrap();
    log.lines_with(&["WARN"])
}

#[track_caller]
fn assert_one(warnings: &[String], parts: &[&str]) {
    assert_eq!(warnings.len(), 1, "{warnings:#?}");
    assert!(parts.iter().all(|part| warnings[0].contains(part)), "{warnings:#?}");
}

on_every_broker! {
    async fn bypassed_dead_letter_exchange_warns_until_dlq_is_declared(broker: Broker) {
        let mq = broker.client().await;
        let queue = broker.name("orders");
        mq.declare_queue(&Queue::new(&queue).dead_letter_exchange("alerts")).await.unwrap();
        for members in [1, 2] {
            let warnings = warnings_of(mq.consumer(&queue).start(accept).group(members)).await;
            assert_one(&warnings, &["alerts", "`reject_failures`"]);
        }
        mq.declare_queue(&Queue::new(format!("{queue}.dlq")).classic()).await.unwrap();
        assert_eq!(warnings_of(mq.consumer(&queue).start(accept)).await, [""; 0]);
        mq.close().await.unwrap();
    }

    async fn bypassed_dead_letter_exchange_of_foreign_queue_warns(broker: Broker) {
        let mq = broker.client().await;
        let owner = broker.client().await;
        for kind in [Queue::untyped, |queue: Queue| queue.message_ttl(Duration::from_secs(60))] {
            let queue = broker.name("orders");
            let declaration = kind(Queue::new(&queue)).dead_letter_exchange("alerts");
            owner.declare_queue(&declaration).await.unwrap();
            assert_one(&warnings_of(mq.consumer(&queue).start(accept)).await, &["alerts"]);

            let plain = broker.name("orders");
            owner.declare_queue(&kind(Queue::new(&plain))).await.unwrap();
            assert_eq!(warnings_of(mq.consumer(&plain).start(accept)).await, [""; 0]);
        }
        mq.close().await.unwrap();
    }

    async fn missing_dlq_without_declaring_warns(broker: Broker) {
        let mq = broker.client().await;
        let queue = broker.name("orders");
        let start = |queue: &str| warnings_of(mq.consumer(queue).declare(false).start(accept));
        mq.declare_queue(&Queue::new(&queue).dead_letter_exchange("alerts")).await.unwrap();
        for missing in [format!("{queue}.dlq"), format!("{queue}.parked")] {
            assert_one(&start(&queue).await, &[&missing, "`reject_failures`"]);
            mq.declare_queue(&Queue::new(&missing).classic()).await.unwrap();
            assert_eq!(start(&missing).await, [""; 0]);
        }
        assert_eq!(start(&queue).await, [""; 0]);
        mq.close().await.unwrap();
    }
}

#[tokio::test]
async fn pattern_in_router_warns() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let patterns = || Router::new().on("comment.*", accept).ignore("#");
    let named = ["comment.*", "#", "`mq.consumer`"];
    assert_one(&warnings_of(mq.subscribe("plain", patterns())).await, &named);
    assert_one(&warnings_of(mq.subscribe("split", patterns()).partitions(2)).await, &named);
    let exact = Router::new().on("language.c#", accept);
    assert_eq!(warnings_of(mq.subscribe("exact", exact)).await, [""; 0]);
}
