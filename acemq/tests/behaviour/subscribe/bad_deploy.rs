//! A subscription that only fails is degraded before its first dead letter.

use std::assert_matches;

use testkit::logs;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const WARNING: [&str; 2] = ["WARN", "every message is failing"];

/// Fails the events with the key `x`.
async fn charge(event: Message<Changed>) -> Handled {
    match event.payload().0 {
        'x' => Err(HandlerError::from("no such column")),
        _ => Ok(()),
    }
}

fn billing(mq: &Client) -> Subscribe {
    mq.subscribe("billing", Router::new().on_event(charge))
}

async fn send(mq: &Client, keys: &str) {
    for key in keys.chars() {
        send_to(mq, "billing", Changed(key, 1)).await;
    }
}

/// Checks for ten minutes that health names this error, or is up.
async fn assert_stays(mq: &Client, error: Option<&str>) {
    for _ in 0..120 {
        let detail = degradation(mq).await;
        assert_eq!(detail, error.map(|error| format!("every message is failing: {error}")));
        assert!(mq.is_ready());
        sleep(5 * SECOND).await;
    }
}

// promise: HE-15
#[tokio::test(start_paused = true)]
async fn failing_subscription_warns_once_and_is_degraded_until_a_success() {
    let ((log, _guard), (_broker, mq)) = (logs::of_this_thread(), client().await);
    let consumer = billing(&mq).await.unwrap();
    send(&mq, "xxx").await;
    sleep(40 * SECOND).await;
    assert_stays(&mq, Some("no such column")).await;
    assert_eq!(consumer.counters().dead_lettered, 0);
    let warnings = log.lines_with(&["WARN"]);
    assert_matches!(&*warnings, [only] if only.contains("no such column"), "{warnings:?}");

    send(&mq, "a").await;
    sleep(SECOND).await;
    assert_eq!(degradation(&mq).await, None);
}

// promise: HE-15
#[tokio::test(start_paused = true)]
async fn hanging_subscription_stays_degraded_between_retries() {
    for concurrency in [1, 8] {
        let (_broker, mq) = client().await;
        let subscribe = mq.subscribe("billing", Router::new().on_event(hang));
        let _consumer = subscribe.concurrency(concurrency).await.unwrap();
        send(&mq, "abc").await;
        sleep(181 * SECOND).await;
        assert_stays(&mq, Some("the handler ran longer than 60s and was stopped")).await;
    }
}

// promise: HE-15
#[tokio::test(start_paused = true)]
async fn idle_replica_recovers_and_one_poison_message_does_not_degrade_it() {
    let (_broker, mq) = client().await;
    let _consumer = billing(&mq).await.unwrap();
    send(&mq, "xxx").await;
    sleep(40 * SECOND).await;
    assert!(degradation(&mq).await.is_some());
    // As if other replicas had handled the retries.
    mq.purge_queue("billing.retry.quorum.2m").await.unwrap();
    sleep(185 * SECOND).await;
    assert_eq!(degradation(&mq).await, None);

    send(&mq, "x").await;
    assert_stays(&mq, None).await;
}

// promise: HE-15
#[tokio::test(start_paused = true)]
async fn bursts_of_failures_among_successes_are_not_reported() {
    let ((log, _guard), (_broker, mq)) = (logs::of_this_thread(), client().await);
    let _consumer = billing(&mq).await.unwrap();
    for _ in 0..20 {
        send(&mq, "axxx").await;
        sleep(SECOND).await;
        assert_eq!(degradation(&mq).await, None);
    }
    assert_eq!(log.lines_with(&WARNING), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn failing_group_warns_once() {
    let ((log, _guard), (_broker, mq)) = (logs::of_this_thread(), client().await);
    mq.declare_queue(&Queue::new("billing").dead_letters()).await.unwrap();
    let consumer = mq.consumer("billing").retry(RetryPolicy::fixed(10, 10 * SECOND));
    let _group = consumer.start(charge).group(3).await.unwrap();
    send(&mq, &"x".repeat(12)).await;
    sleep(SOON).await;
    assert!(degradation(&mq).await.unwrap().starts_with("3 of 3 members: every message"));
    assert_eq!(log.lines_with(&WARNING).len(), 1);
}

// promise: HE-15
#[tokio::test(start_paused = true)]
async fn broken_handler_among_several_is_degraded_by_its_type() {
    for other in ["order.paid", "order.viewed"] {
        let (log, _guard) = logs::of_this_thread();
        let (_broker, mq) = client().await;
        let router = Router::new().on_event(charge).on("order.paid", accept).ignore("order.viewed");
        let _consumer = mq.subscribe("billing", router).await.unwrap();
        let send_other = async || {
            mq.send_to_queue("billing", &Changed('a', 1)).message_type(other).await.unwrap();
            sleep(SECOND).await;
        };
        for _ in 0..10 {
            send(&mq, "x").await;
            send_other().await;
        }
        for _ in 0..20 {
            let expected = "every message of type order.changed is failing: no such column";
            assert_eq!(degradation(&mq).await.as_deref(), Some(expected));
            sleep(20 * SECOND).await;
            send_other().await;
        }
        let warnings = log.lines_with(&["WARN"]);
        assert_matches!(&*warnings, [only] if only.contains("order.changed"), "{warnings:?}");

        send(&mq, "a").await;
        sleep(SECOND).await;
        assert_eq!(degradation(&mq).await, None);
    }
}

// promise: HE-15
#[tokio::test(start_paused = true)]
async fn one_failing_message_for_each_handler_is_degraded() {
    let (_broker, mq) = client().await;
    let router = Router::new().on("a", charge).on("b", charge).on("c", charge);
    let _consumer = mq.subscribe("billing", router).await.unwrap();
    for message_type in ["a", "b", "c"] {
        mq.send_to_queue("billing", &Changed('x', 1)).message_type(message_type).await.unwrap();
    }
    sleep(40 * SECOND).await;
    assert_stays(&mq, Some("no such column")).await;
}

#[tokio::test(start_paused = true)]
async fn requested_wait_is_not_blamed_on_deploy() {
    async fn throttled(_: Message<Changed>) -> anyhow::Result<()> {
        Err(acemq::retry_after(60 * SECOND, "429").into())
    }
    let (log, _guard) = logs::of_this_thread();
    let (_broker, mq) = client().await;
    let _consumer = mq.subscribe("billing", Router::new().on_event(throttled)).await.unwrap();
    send(&mq, "abc").await;
    sleep(200 * SECOND).await;
    let expected = "every message is delayed, because the handler asked to wait";
    assert_eq!(degradation(&mq).await, Some(format!("{expected}: 429")));
    assert_eq!(log.lines_with(&["WARN", expected]).len(), 1);
    assert_eq!(log.lines_with(&["latest deploy"]), [""; 0]);
}
