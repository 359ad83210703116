//! Consumer metrics and logs.

use std::{collections::BTreeMap, time::Duration};

use acemq::{
    Ack, HandlerError, Message, Queue, RetryPolicy,
    idempotency::{Claim, IdempotencyStore, MemoryIdempotencyStore},
};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use testkit::stores::{Call, Scripted};

use crate::{
    consumer::fixture::{Fixture, recorder},
    support::Broker,
};

/// Waits for a condition by letting the other tasks run.
async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    testkit::eventually(what, Duration::from_secs(30), async || condition()).await;
}

// Single-threaded, so that the local recorder sees exactly this test's metrics.
#[tokio::test]
async fn consume_metrics_use_shared_names_and_outcomes() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let store = MemoryIdempotencyStore::new();
    let key = format!("{}/in-progress", fixture.queue);
    let Claim::Owned(theirs) = store.try_claim(&key).await.unwrap() else { panic!("a new key") };
    let consumer = fixture
        .mq
        .consumer::<String>(&*fixture.queue)
        .retry(RetryPolicy::fixed(2, Duration::from_millis(5)))
        .in_progress_wait(Duration::from_millis(5))
        .idempotent(store.clone())
        .start(|message: Message<String>| async move {
            match message.payload().as_str() {
                "accept" => Ok(Ack::accept()),
                "reject" => Err(acemq::fatal("no").into()),
                "park" => Ok(Ack::park("no")),
                _ => Err(HandlerError::from("no")),
            }
        })
        .await
        .unwrap();
    for payload in ["accept", "reject", "park", "fail"] {
        fixture.mq.send_to_queue(&fixture.queue, payload).message_type("t").await.unwrap();
    }
    until("they are settled", || consumer.counters().dead_lettered == 1).await;
    let again = fixture.mq.send_to_queue(&fixture.queue, "accept").message_type("t");
    again.id("in-progress").await.unwrap();
    until("it goes round", || consumer.counters().in_progress >= 1).await;
    store.confirm(&theirs).await.unwrap();
    until("it is a duplicate", || consumer.counters().duplicates == 1).await;
    let in_progress = consumer.counters().in_progress;
    consumer.close().await.unwrap();

    let mut values = BTreeMap::new();
    for (key, _, _, value) in snapshotter.snapshot().into_vec() {
        let mut labels: Vec<String> = key
            .key()
            .labels()
            .filter(|label| label.value() != fixture.queue || label.key() != "queue")
            .map(|label| format!("{}={}", label.key(), label.value()))
            .collect();
        labels.sort();
        let name = format!("{} {}", key.key().name(), labels.join(" "));
        let value = match value {
            DebugValue::Counter(count) => count as f64,
            DebugValue::Gauge(value) => value.into_inner(),
            DebugValue::Histogram(values) => values.len() as f64,
        };
        values.insert(name.trim_end().to_owned(), value);
    }
    values.retain(|name, _| !name.starts_with("acemq.publish") && !name.contains("connections"));
    // Five messages, one retry, and the deferrals of the last message.
    let deliveries = 6.0 + in_progress as f64;
    let mut expected = BTreeMap::new();
    for (outcome, count) in [
        ("acked", 2.0),
        ("rejected", 1.0),
        ("parked", 1.0),
        ("retried", 1.0),
        ("dead_lettered", 1.0),
        ("in_progress", in_progress as f64),
    ] {
        for name in ["acemq.consume.total", "acemq.consume.duration"] {
            let labels = format!("message.type=t outcome={outcome} transport=memory");
            expected.insert(format!("{name} {labels}"), count);
        }
    }
    for (name, count) in [
        ("acemq.consume.age", 2.0),
        ("acemq.consume.attempts", deliveries),
        ("acemq.consume.in.flight", 0.0),
        ("acemq.messages.retried.total", 1.0),
        ("acemq.messages.dead.lettered.total outcome=dead_lettered", 2.0),
        ("acemq.messages.dead.lettered.total outcome=parked", 1.0),
    ] {
        expected.insert(name.to_owned(), count);
    }
    assert_eq!(values, expected);
}

// promise: RT-3
#[tokio::test]
async fn failed_copies_are_counted_by_target_queue() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let wait = Duration::from_secs(5);
    let policy = RetryPolicy::fixed(2, wait).wait_in_broker_from(wait);
    let queue = Queue::new(&*fixture.queue).dead_letters().retries(policy.clone());
    fixture.mq.declare_queue(&queue).await.unwrap();
    let consumer = fixture
        .mq
        .consumer::<String>(&*fixture.queue)
        .declare(false)
        .retry(policy)
        .start(|message: Message<String>| async move {
            match message.payload().as_str() {
                "reject" => Err::<(), _>(acemq::fatal("no").into()),
                _ => Err(HandlerError::from("no")),
            }
        })
        .await
        .unwrap();
    fixture.mq.delete_queue(&fixture.dead_letters()).await.unwrap();
    fixture.mq.delete_queue(&format!("{}.retry.quorum.5s", fixture.queue)).await.unwrap();
    fixture.send("reject").await;
    fixture.send("retry").await;
    until("both went back", || consumer.counters().returned >= 2).await;

    let metrics = snapshotter.snapshot().into_vec();
    let count = |name: &str, tag: &str, value: &str| {
        metrics.iter().any(|(key, _, _, counted)| {
            key.key().name() == name
                && key.key().labels().any(|label| (label.key(), label.value()) == (tag, value))
                && matches!(counted, DebugValue::Counter(1..))
        })
    };
    assert!(count("acemq.messages.set.aside.failed", "target", &fixture.dead_letters()));
    assert!(count(
        "acemq.retry.rung.missing",
        "rung",
        &format!("{}.retry.quorum.5s", fixture.queue)
    ));
}

// promise: BX-7
#[tokio::test]
async fn deliveries_waiting_for_store_are_gauged() {
    let recorder_of_metrics = DebuggingRecorder::new();
    let snapshotter = recorder_of_metrics.snapshotter();
    let _recording = metrics::set_default_local_recorder(&recorder_of_metrics);
    let waiting = || {
        let metrics = snapshotter.snapshot().into_vec().into_iter();
        metrics.filter_map(|(key, _, _, value)| match value {
            DebugValue::Gauge(value) if key.key().name() == "acemq.consume.waiting.for.store" => {
                Some(value.into_inner())
            }
            _ => None,
        })
    };
    let fixture = Fixture::new(&Broker::memory()).await;
    let spy = Scripted::new(MemoryIdempotencyStore::new());
    spy.fail(Call::Claim);
    let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(2);
    let consumer = builder.idempotent(spy.clone()).start(recorder::<String>().0).await.unwrap();
    for _ in 0..2 {
        fixture.send("o-1").await;
    }
    until("both wait", || waiting().next() == Some(2.0)).await;
    spy.restore(Call::Any);
    until("none waits", || waiting().next() == Some(0.0)).await;
    drop(consumer);
}

// promise: ID-15
#[tokio::test(start_paused = true)]
async fn consumer_warns_on_expired_claim_takeover() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let store = MemoryIdempotencyStore::new();
    let key = format!("{}/id-1", fixture.queue);
    store.try_claim(&key).await.unwrap();
    let (record, mut seen) = recorder::<String>();
    let builder = fixture.mq.consumer::<String>(&*fixture.queue).idempotent(store);
    let _consumer = builder.start(record).await.unwrap();
    fixture.mq.send_to_queue(&fixture.queue, "o-1").id("id-1").await.unwrap();
    seen.recv().await.unwrap();
    assert_eq!(log.lines_with(&["WARN", "took over an expired claim"]).len(), 1);
}

#[tokio::test]
async fn quorum_queue_without_dead_letter_target_warns() {
    let broker = Broker::memory();
    let mq = acemq::connect(&*broker.url).await.unwrap();
    let (log, _guard) = testkit::logs::of_this_thread();
    let target = Queue::new("wired").argument("x-dead-letter-exchange", "acemq.dlx");
    for queue in [Queue::new("safe").dead_letters(), Queue::new("classic").classic(), target] {
        mq.declare_queue(&queue).await.unwrap();
    }
    assert!(log.lines_with(&["dead-letter target"]).is_empty());
    mq.declare_queue(&Queue::new("bare")).await.unwrap();
    assert_eq!(log.lines_with(&["WARN", "dead-letter target"]).len(), 1);
}

#[tokio::test]
async fn consume_span_has_message_fields_and_outcome() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let builder = fixture.mq.consumer::<String>(&*fixture.queue);
    let consumer = builder.start(recorder().0).await.unwrap();
    let sent = fixture.mq.send_to_queue(&fixture.queue, "o-1").message_type("order.placed");
    sent.id("id-1").await.unwrap();
    until("it is handled", || consumer.counters().acknowledged == 1).await;
    consumer.close().await.unwrap();
    let queue = format!("queue={}", fixture.queue);
    let named = [&*queue, r#"message_id="id-1""#, r#"message_type="order.placed""#, "attempt=1"];
    let ended = [&named[..], &["consume{", r#"outcome="acked""#, "close"]].concat();
    assert_eq!(log.lines_with(&ended).len(), 1, "{log:?}");
}

#[tokio::test]
async fn log_lines_of_a_message_have_its_correlation_id() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let fail =
        async |_: Message<String>| Err::<(), _>(HandlerError::from(acemq::fatal("no stock")));
    let _consumer = fixture.mq.consumer(&*fixture.queue).start(fail).await.unwrap();
    let sent = fixture.mq.send_to_queue(&fixture.queue, "o-1");
    sent.id("id-1").correlation_id("checkout-7").await.unwrap();
    fixture.eventually_ready(&fixture.dead_letters(), 1).await;
    fixture.mq.close().await.unwrap();
    for line in ["publish{", "consume{", "no stock"] {
        let found = log.lines_with(&[line, r#"correlation_id="checkout-7""#]);
        assert!(!found.is_empty(), "{line}: {log:?}");
    }
}
