//! What the second subscription takes from the first, and what is refused.

use acemq::{
    ErrorKind, Queue,
    consume::{Consumer, OnFailure},
    idempotency::MemoryIdempotencyStore,
    topology::Overflow,
};
use tokio::time::sleep;

use super::*;

fn names(broker: &MemoryBroker) -> Vec<String> {
    let mut names: Vec<_> = broker.queues().into_iter().map(|queue| queue.name).collect();
    names.sort();
    names
}

/// The consumers of `billing` and `billing.failures`.
async fn consumers(mq: &Client) -> [u32; 2] {
    let count = async |queue| mq.inspect_queue(queue).await.unwrap().unwrap().consumers;
    [count("billing").await, count("billing.failures").await]
}

#[tokio::test(start_paused = true)]
async fn subscription_without_it_declares_and_sends_nothing_more() {
    let (broker, mq) = client().await;
    let _consumer = billing(&mq, "billing").await.unwrap();
    place(&mq, "billing", "fatal").await;
    broker.wait_until_idle(HOUR).await.unwrap();
    let expected = ["billing", "billing.dlq", "billing.parked", "billing.retry.quorum.2m"];
    assert_eq!(names(&broker), expected);
    assert_eq!(broker.published().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn close_pause_resume_and_drop_cover_both_queues() {
    let ((_broker, mq), shop) = (client().await, Shop::default());
    let consumer = shop.subscribe(&mq, "billing").await.unwrap();
    assert_eq!(consumers(&mq).await, [1, 1]);
    consumer.pause().await.unwrap();
    assert_eq!(consumers(&mq).await, [0, 0]);
    consumer.resume().await.unwrap();
    assert_eq!(consumers(&mq).await, [1, 1]);
    consumer.close().await.unwrap();
    assert_eq!(consumers(&mq).await, [0, 0]);

    drop(shop.subscribe(&mq, "billing").await.unwrap());
    eventually("both have stopped", SOON, async || consumers(&mq).await == [0, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn declare_false_needs_the_queue_and_declares_nothing() {
    let ((broker, mq), shop) = (client().await, Shop::default());
    let start = async || -> acemq::Result<Consumer> {
        shop.subscribe(&mq, "billing").consumer(|it| it.declare(false)).await
    };
    billing(&mq, "billing").await.unwrap().close().await.unwrap();
    let before = names(&broker);
    let error = start().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().contains("billing.failures"), "{error}");
    assert_eq!(names(&broker), before);

    shop.subscribe(&mq, "billing").await.unwrap().close().await.unwrap();
    let _consumer = start().await.unwrap();
    place(&mq, "billing", "fatal1").await;
    shop.reasons(1).await;

    // A message is not dead-lettered without its copy.
    mq.delete_queue("billing.failures").await.unwrap();
    place(&mq, "billing", "fatal2").await;
    sleep(HOUR).await;
    assert!(broker.queue("billing.failures").is_none());
    assert_eq!(broker.queue("billing.dlq").unwrap().len(), 1);
    assert_ne!(mq.health().await.status, acemq::health::HealthStatus::Up);
}

#[tokio::test(start_paused = true)]
async fn handler_takes_the_timeout_but_not_the_retries_or_layers() {
    async fn hang(shop: Shop, order: Message<String>) -> anyhow::Result<()> {
        shop.note(&order);
        pending().await
    }
    let ((broker, mq), shop) = (client().await, Shop::default());
    let router = Router::with_state(shop.clone()).on(PLACED, hang);
    let subscribe = billing(&mq, "billing").on_dead_letter(router).retry(two_attempts());
    let subscribe = subscribe.handler_timeout(Duration::from_secs(5));
    let refuse = async |_, _| Err(acemq::fatal("no tenant").into());
    let _consumer = subscribe.consumer(move |it| it.layer(refuse)).await.unwrap();
    place(&mq, "billing", "healthy").await;
    broker.wait_until_idle(HOUR).await.unwrap();

    assert_eq!(shop.reasons(10).await, ["healthy: the handler rejected it: no tenant"; 10]);
    let letter = broker.queue("billing.failures.dlq").unwrap()[0].envelope();
    let expected = "exhausted 10 attempts: the handler ran longer than 5s and was stopped";
    assert_eq!(letter.error(), Some(expected));
}

#[tokio::test]
async fn unsupported_combination_fails_before_anything_is_declared() {
    let ((broker, mq), shop) = (client().await, Shop::default());
    let subscribe = || shop.subscribe(&mq, "billing");
    let own_exchange = |_| Queue::new("billing").dead_letter_exchange("failed");
    let rejecting = subscribe().consumer(|it| it.reject_failures(OnFailure::skip()));
    let at_least_once =
        |it: Queue| it.dead_letters_at_least_once().overflow(Overflow::RejectPublish);
    let cases = [
        (subscribe().queue(at_least_once), "`dead_letters_at_least_once`"),
        (subscribe().on_dead_letter(shop.router()), "called twice"),
        (subscribe().queue(own_exchange), "another dead-letter exchange"),
        (rejecting.queue(|_| Queue::new("billing")), "`dead_letters()`"),
        (billing(&mq, "billing").on_dead_letter(Router::new()), "has no handler"),
    ];
    for (subscribe, expected) in cases {
        let error = subscribe.await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
    assert_eq!(names(&broker), [""; 0]);
}

/// A policy could give it any dead-letter exchange.
#[tokio::test]
async fn queue_without_dead_letters_is_refused() {
    let ((_broker, mq), shop) = (client().await, Shop::default());
    let error = shop.subscribe(&mq, "billing").queue(|_| Queue::new("billing")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("`dead_letters()`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn order_without_usable_idempotency_key_gets_its_call() {
    let ((broker, mq), shop) = (client().await, Shop::default());
    let key = |order: &Message<()>| {
        assert_ne!(order.body(), "\"odd\"", "a bug");
        String::new()
    };
    let subscribe = shop.subscribe(&mq, "billing");
    let subscribe = subscribe.consumer(|it| it.idempotent(MemoryIdempotencyStore::new()));
    let _consumer = subscribe.consumer(move |it| it.idempotency_key(key)).await.unwrap();
    for order in ["empty", "odd", "odd"] {
        mq.send_to_queue("billing", order).message_type(PLACED).id("repeated").await.unwrap();
    }
    broker.wait_until_idle(HOUR).await.unwrap();
    assert_eq!(Vec::from_iter(shop.calls().into_iter().map(|call| call.order)), ["empty", "odd"]);
}

#[tokio::test(start_paused = true)]
async fn failed_start_closes_the_consumer_of_failures() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let ((_broker, mq), shop) = (client().await, Shop::default());
    let subscribe = || shop.subscribe(&mq, "billing").consumer(|it| it.declare(false));
    shop.subscribe(&mq, "billing").partitions(2).await.unwrap().close().await.unwrap();
    mq.delete_queue("billing").await.unwrap();

    let errors = [subscribe().ordered().await.err(), subscribe().partitions(2).await.err()];
    assert_eq!(errors.map(|error| error.unwrap().kind()), [ErrorKind::NotFound; 2]);
    assert_eq!(log.lines_with(&["its handle was dropped"]), [""; 0]);
    assert_eq!(mq.inspect_queue("billing.failures").await.unwrap().unwrap().consumers, 0);
}
