//! Setups in which a message does not go where its author expects.

use std::time::Duration;

use acemq::{
    ErrorKind, HandlerError, Message, Queue, RetryPolicy,
    consume::{OnFailure, Router},
    idempotency::MemoryIdempotencyStore,
};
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
async fn pattern_or_repeated_type_in_router_is_refused() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let router = || Router::new().on("language.c#", accept);
    for (router, named) in [
        (router().on("comment.*", accept), ["\"comment.*\"", "`mq.consumer`"]),
        (router().ignore("#"), ["\"#\"", "`mq.consumer`"]),
        (router().on("language.c#", accept), ["\"language.c#\"", "its own queue"]),
    ] {
        let error = mq.subscribe("comments", router).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(named.iter().all(|part| error.to_string().contains(part)), "{error}");
    }
    assert_eq!(mq.inspect_queue("comments").await.unwrap(), None);
    assert_eq!(warnings_of(mq.subscribe("comments", router())).await, [""; 0]);
}

// promise: ID-21
#[tokio::test]
async fn retention_shorter_than_retries_is_refused() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let hour = Duration::from_secs(3_600);
    let start = |retention, policy| {
        let inbox = MemoryIdempotencyStore::new().retention(retention);
        let subscribe = mq.subscribe("billing", Router::new().on("order.placed", accept));
        subscribe.retry(policy).consumer(|consumer| consumer.idempotent(inbox))
    };
    let error = start(2 * hour, RetryPolicy::fixed(4, hour)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("`retention`"), "{error}");
    assert_eq!(mq.inspect_queue("billing").await.unwrap(), None);

    let endless = RetryPolicy::fixed(u32::MAX, hour);
    for policy in [RetryPolicy::fixed(4, hour), endless.give_up_after(3 * hour)] {
        start(4 * hour, policy).await.unwrap().close().await.unwrap();
    }
}

// promise: ID-30
#[tokio::test]
async fn rejecting_consumer_with_inbox_needs_key_or_waiver() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    mq.declare_queue(&Queue::new("billing")).await.unwrap();
    let rejecting = || {
        let consumer = mq.consumer("billing").reject_failures(OnFailure::skip());
        consumer.idempotent(MemoryIdempotencyStore::new())
    };
    let error = rejecting().start(accept).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("`allow_missing_ids`"), "{error}");
    let keyed = rejecting().idempotency_key(|order: &Message<u32>| order.payload().to_string());
    keyed.start(accept).await.unwrap().close().await.unwrap();
}

#[tokio::test]
async fn waiver_without_effect_is_refused() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let error = mq.consumer("billing").allow_missing_ids().start(accept).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("has no effect"), "{error}");
}
