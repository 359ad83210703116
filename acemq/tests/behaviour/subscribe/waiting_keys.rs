//! Keys of an ordered queue that wait for a retry or a snooze.

use acemq::snooze;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// Every key but `z` is dead.
async fn deliver(calls: Log<Changed>, event: Message<Changed>) -> Handled {
    calls.lock().unwrap().push(*event.payload());
    if event.payload().0 == 'z' { Ok(()) } else { Err("the endpoint is down".into()) }
}

fn ordered(mq: &Client, calls: &Log<Changed>, on_failure: OnFailure) -> Subscribe<Log<Changed>> {
    let router = Router::with_state(Arc::clone(calls)).on_event(deliver);
    mq.subscribe("billing", router).ordered().on_failure(on_failure)
}

// promise: OR-12
#[tokio::test(start_paused = true)]
async fn limited_retries_free_their_handlers_and_are_reported() {
    let (broker, mq) = client().await;
    let calls = Log::default();
    let three_attempts = OnFailure::retry_in_place(3, 5 * MINUTE).then_skip();
    let consumer = ordered(&mq, &calls, three_attempts).concurrency(4).await.unwrap();
    let dead = ['a', 'b', 'c', 'd'].map(|key| Changed(key, 1));
    for event in dead.into_iter().chain((0..500).map(|number| Changed('z', number))) {
        mq.send(&event).await.unwrap();
    }
    sleep(MINUTE).await;
    assert_eq!(consumer.counters().acknowledged, 500);
    let detail = degradation(&mq).await.unwrap();
    assert!(detail.starts_with("4 keys have halted") && detail.contains("is down"), "{detail}");

    broker.wait_until_idle(HOUR).await.unwrap();
    assert_eq!(calls.lock().unwrap().len(), 500 + 4 * 3);
    let dead = broker.messages::<Changed>("billing.dlq").await.unwrap();
    let reasons: Vec<_> = dead.iter().map(|letter| letter.envelope().error().unwrap()).collect();
    assert_eq!(reasons, ["exhausted 3 attempts: the endpoint is down"; 4]);
    assert_eq!(degradation(&mq).await, None);
}

// promise: OR-12
#[tokio::test(start_paused = true)]
async fn age_limit_ends_retries_despite_deploys() {
    let limited = OnFailure::retry_in_place(4, 5 * MINUTE).then_skip();
    for on_failure in [limited, OnFailure::retry_forever(MINUTE)] {
        let (broker, mq) = client().await;
        let (calls, failures) = (Log::default(), Log::default());
        for deploy in 0..8 {
            let subscribe = ordered(&mq, &calls, on_failure.give_up_after(HOUR));
            let on_dead_letter = Router::with_state(Arc::clone(&failures)).on_event(record);
            let consumer = subscribe.on_dead_letter(on_dead_letter).await.unwrap();
            if deploy == 0 {
                mq.send(&Changed('a', 1)).await.unwrap();
            }
            sleep(9 * MINUTE).await;
            if deploy < 6 {
                assert!(failures.lock().unwrap().is_empty(), "{on_failure:?}");
            }
            consumer.close().await.unwrap();
        }
        assert_eq!(*failures.lock().unwrap(), [Changed('a', 1)], "{on_failure:?}");
        let dead = broker.messages::<Changed>("billing.dlq").await.unwrap();
        let reason = "exceeded the maximum message age of 3600s: the endpoint is down";
        assert_eq!(dead[0].envelope().error(), Some(reason));
    }
}

#[tokio::test(start_paused = true)]
async fn age_limit_halts_a_key_whose_policy_stops() {
    let (broker, mq) = client().await;
    let calls = Log::default();
    let on_failure = OnFailure::retry_in_place(100, MINUTE).give_up_after(3 * MINUTE);
    let consumer = ordered(&mq, &calls, on_failure).await.unwrap();
    mq.send(&Changed('a', 1)).await.unwrap();
    sleep(HOUR).await;
    assert_eq!((calls.lock().unwrap().len(), consumer.counters().halted), (4, 1));
    assert!(broker.queue("billing.dlq").unwrap().is_empty());
}

/// Key `a` is not ready during the first hour.
async fn wait_for_a((handled, start): (Log<Changed>, Instant), event: Message<Changed>) -> Handled {
    assert_eq!(event.attempt(), 1);
    if event.payload().0 == 'a' && start.elapsed() < HOUR {
        return Err(snooze(MINUTE).into());
    }
    record(handled, event).await
}

fn snoozing(mq: &Client, handled: &Log<Changed>) -> Subscribe<(Log<Changed>, Instant)> {
    let router = Router::with_state((Arc::clone(handled), Instant::now())).on_event(wait_for_a);
    mq.subscribe("billing", router).ordered()
}

#[tokio::test(start_paused = true)]
async fn snooze_holds_only_its_key_and_is_no_failure() {
    let (broker, mq) = client().await;
    let handled = Log::default();
    let consumer = snoozing(&mq, &handled).on_failure(OnFailure::skip()).await.unwrap();
    for event in [Changed('a', 1), Changed('a', 2), Changed('b', 1)] {
        mq.send(&event).await.unwrap();
    }
    sleep(HOUR / 2).await;
    assert_eq!(*handled.lock().unwrap(), [Changed('b', 1)]);
    assert_eq!((degradation(&mq).await, consumer.halted()), (None, Vec::new()));

    broker.wait_until_idle(HOUR).await.unwrap();
    assert_eq!(*handled.lock().unwrap(), [Changed('b', 1), Changed('a', 1), Changed('a', 2)]);
    assert_eq!((consumer.counters().snoozed, consumer.counters().retried), (60, 0));
}

#[tokio::test(start_paused = true)]
async fn snoozed_key_that_fills_the_prefetch_is_reported() {
    let (_broker, mq) = client().await;
    let _consumer = snoozing(&mq, &Log::default()).await.unwrap();
    for number in 0..20 {
        mq.send(&Changed('a', number)).await.unwrap();
    }
    sleep(MINUTE / 2).await;
    let detail = degradation(&mq).await.unwrap();
    assert_eq!(detail, "the queue has stopped, because snoozed messages fill the prefetch");
}

#[tokio::test(start_paused = true)]
async fn age_limit_ends_the_snoozing_of_a_key() {
    let (broker, mq) = client().await;
    let handled = Log::default();
    let on_failure = OnFailure::retry_forever(MINUTE).give_up_after(10 * MINUTE);
    let _consumer = snoozing(&mq, &handled).on_failure(on_failure).await.unwrap();
    mq.send(&Changed('a', 1)).await.unwrap();
    broker.wait_until_idle(11 * MINUTE).await.unwrap();
    assert_eq!(broker.queue("billing.dlq").unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn rejecting_consumer_holds_a_snoozed_message() {
    let (broker, mq) = client().await;
    let handled = Log::default();
    let router = Router::with_state((Arc::clone(&handled), Instant::now())).on_event(wait_for_a);
    let subscribe = mq.subscribe("billing", router);
    let _consumer = subscribe.consumer(|it| it.reject_failures(OnFailure::skip())).await.unwrap();
    for event in [Changed('a', 1), Changed('b', 1)] {
        mq.send(&event).await.unwrap();
    }
    broker.wait_until_idle(2 * HOUR).await.unwrap();
    assert_eq!(*handled.lock().unwrap(), [Changed('b', 1), Changed('a', 1)]);
}
