//! Steps of the system clock while a client runs, made by libfaketime in a child process.

use std::{
    assert_matches, env, fs,
    time::{Duration, SystemTime},
};

use acemq::{
    Envelope, HandlerError, Message, OutboxRecord, OutboxRelay, RetryPolicy,
    health::HealthStatus,
    idempotency::{Claim, IdempotencyStore as _, MemoryIdempotencyStore},
    outbox::{MemoryOutboxStore, OutboxStore as _},
};
use testkit::eventually;
use tokio::process::Command;

use crate::{
    consumer::fixture::{Fixture, SOON, next, recorder},
    support::Broker,
};

const OFFSET_FILE: &str = "FAKETIME_TIMESTAMP_FILE";
const MINUTE: Duration = Duration::from_secs(60);

/// Reruns this test in a process whose clock it can set.
async fn with_own_clock(test: impl Future<Output = ()>) {
    if env::var_os(OFFSET_FILE).is_some() {
        return test.await;
    }
    let offset = tempfile::NamedTempFile::new().unwrap();
    fs::write(&offset, "+0").unwrap();
    let output = Command::from(testkit::rerun_this_test())
        .kill_on_drop(true)
        .env("LD_PRELOAD", testkit::faketime())
        .env(OFFSET_FILE, offset.path())
        .env("FAKETIME_NO_CACHE", "1")
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .output()
        .await
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}

fn set_clock(offset: &str) {
    let before = SystemTime::now();
    fs::write(env::var_os(OFFSET_FILE).unwrap(), offset).unwrap();
    assert!(!is_now(before), "the clock did not step");
}

fn is_now(time: SystemTime) -> bool {
    time.elapsed().unwrap_or_else(|ahead| ahead.duration()) < MINUTE
}

fn record(queue: &str) -> OutboxRecord {
    OutboxRecord::new("", queue, "text/plain", "o-1", &Envelope::new("order.placed")).unwrap()
}

#[tokio::test]
#[ignore = "needs libfaketime"]
async fn message_sent_after_clock_step_keeps_its_retries() {
    with_own_clock(async {
        let broker = Broker::memory();
        let fixture = Fixture::new(&broker).await;
        set_clock("+1h");
        let later = broker.client().await;
        let policy = RetryPolicy::fixed(3, MINUTE).give_up_after(10 * MINUTE);
        let fail = async |_: Message<String>| Err::<(), _>(HandlerError::from("not yet"));
        let consumer = later.consumer(&*fixture.queue).retry(policy).start(fail).await.unwrap();
        fixture.send("o-1").await;
        eventually("the attempt has failed", SOON, async || {
            let counters = consumer.counters();
            counters.retried + counters.dead_lettered > 0
        })
        .await;
        assert_eq!(consumer.counters().dead_lettered, 0);
    })
    .await;
}

#[tokio::test]
#[ignore = "needs libfaketime"]
async fn message_times_follow_clock_steps_in_both_directions() {
    with_own_clock(async {
        let broker = Broker::memory();
        let fixture = Fixture::new(&broker).await;
        let (handler, mut seen) = recorder::<String>();
        let _consumer = fixture.mq.consumer(&*fixture.queue).start(handler).await.unwrap();
        for offset in ["+1h", "-1h", "+0"] {
            set_clock(offset);
            fixture.send("o-1").await;
            let message = next(&mut seen).await;
            assert!(is_now(message.now()), "{offset}");
            assert!(is_now(message.envelope().first_seen().unwrap()), "{offset}");
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs libfaketime"]
async fn relay_of_memory_outbox_has_no_lag_after_clock_step() {
    with_own_clock(async {
        let broker = Broker::memory();
        let Fixture { mq, queue } = Fixture::new(&broker).await;
        let outbox = MemoryOutboxStore::new();
        let relay = OutboxRelay::builder(&mq, outbox.clone()).start();
        set_clock("+1h");
        outbox.add(&record(&queue));
        assert!(is_now(outbox.records()[0].created_at()));
        outbox.add(&record(&queue).at(SystemTime::now()));
        eventually("both are published", SOON, async || relay.published() == 2).await;
        assert_eq!(mq.health().await.status, HealthStatus::Up);
    })
    .await;
}

#[tokio::test]
#[ignore = "needs libfaketime"]
async fn memory_leases_outlast_clock_step() {
    with_own_clock(async {
        let inbox = MemoryIdempotencyStore::new();
        assert_matches!(inbox.try_claim("o-1").await.unwrap(), Claim::Owned(_));
        let outbox = MemoryOutboxStore::new();
        outbox.add(&record("orders"));
        assert_eq!(outbox.claim_batch(1, 5 * MINUTE).await.unwrap().len(), 1);
        set_clock("+1h");
        assert!(!matches!(inbox.try_claim("o-1").await.unwrap(), Claim::Owned(_)));
        assert!(outbox.claim_batch(1, 5 * MINUTE).await.unwrap().is_empty());
    })
    .await;
}
