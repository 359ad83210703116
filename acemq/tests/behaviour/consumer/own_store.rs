//! A custom idempotency store.

use std::{
    assert_matches,
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Result,
    health::HealthStatus,
    idempotency::{Claim, IdempotencyStore, Lease, TypedClaim, TypedKey},
};
use testkit::eventually;

use crate::{
    consumer::fixture::{Fixture, SOON, next, recorder},
    support::Broker,
};

/// The claimed keys, and whether each is confirmed.
#[derive(Clone, Default)]
struct Keys(Arc<Mutex<HashMap<String, bool>>>);

impl IdempotencyStore for Keys {
    async fn claim(&self, key: &TypedKey) -> TypedClaim<Claim> {
        let mut keys = self.0.lock().unwrap();
        Ok(Ok(match keys.get(key.key()) {
            Some(true) => Claim::AlreadyConfirmed,
            Some(false) => Claim::InProgress,
            None => {
                keys.insert(key.key().to_owned(), false);
                Claim::Owned(Lease::new(key.key(), ""))
            }
        }))
    }

    async fn is_confirmed(&self, key: &str) -> Result<bool> {
        Ok(self.0.lock().unwrap().get(key) == Some(&true))
    }

    async fn confirm(&self, lease: &Lease) -> Result<()> {
        self.0.lock().unwrap().insert(lease.key().to_owned(), true);
        Ok(())
    }

    async fn release(&self, lease: &Lease) -> Result<()> {
        self.0.lock().unwrap().remove(lease.key());
        Ok(())
    }

    async fn renew(&self, _: &Lease) -> Result<bool> {
        Ok(true)
    }

    fn lease(&self) -> Option<Duration> {
        None
    }

    fn retention(&self) -> Option<Duration> {
        None
    }
}

// promise: ID-7
#[tokio::test(start_paused = true)]
async fn minimal_store_tells_in_progress_from_duplicate() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let store = Keys::default();
    let theirs = Lease::new(format!("{}/id-1", fixture.queue), "");
    assert_matches!(store.try_claim(theirs.key()).await, Ok(Claim::Owned(_)));
    let (record, mut seen) = recorder::<String>();
    let builder = fixture.mq.consumer::<String>(&*fixture.queue).idempotent(store.clone());
    let consumer = builder.start(record).await.unwrap();

    fixture.mq.send_to_queue(&fixture.queue, "o-1").id("id-1").await.unwrap();
    eventually("it goes round", SOON, async || consumer.counters().in_progress > 0).await;
    store.release(&theirs).await.unwrap();
    assert_eq!(next(&mut seen).await.id(), "id-1");

    fixture.mq.send_to_queue(&fixture.queue, "o-1").id("id-1").await.unwrap();
    eventually("it is a duplicate", SOON, async || consumer.counters().duplicates == 1).await;
    assert!(seen.try_recv().is_err(), "the handler ran twice");
}

// promise: HE-11
#[tokio::test(start_paused = true)]
async fn long_deferred_message_degrades_health() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let store = Keys::default();
    let theirs = Lease::new(format!("{}/id-1", fixture.queue), "");
    assert_matches!(store.try_claim(theirs.key()).await, Ok(Claim::Owned(_)));
    let (record, _seen) = recorder::<String>();
    let builder = fixture.mq.consumer::<String>(&*fixture.queue).idempotent(store.clone());
    let consumer = builder.start(record).await.unwrap();
    fixture.mq.send_to_queue(&fixture.queue, "o-1").id("id-1").await.unwrap();

    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(fixture.mq.health().await.status, HealthStatus::Up);
    tokio::time::sleep(Duration::from_secs(20)).await;
    let health = fixture.mq.health().await;
    assert_eq!(health.status, HealthStatus::Degraded);
    assert!(health.to_string().contains("1 message deferred for over 30s, the oldest being id-1"));
    assert_eq!(log.lines_with(&["WARN", "deferred", "id-1"]).len(), 1);

    store.confirm(&theirs).await.unwrap();
    eventually("it is a duplicate", SOON, async || consumer.counters().duplicates == 1).await;
    assert_eq!(fixture.mq.health().await.status, HealthStatus::Up);
}
