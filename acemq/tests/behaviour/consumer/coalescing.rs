//! Concurrent handlers share their claims' store calls.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Consumer, Error, ErrorKind, Result,
    idempotency::{Claim, IdempotencyStore, Lease, MemoryIdempotencyStore, TypedClaim, TypedKey},
};
use tokio::time::sleep;

use super::{
    fixture::{Fixture, settled},
    gate::Gate,
};
use crate::support::Broker;

const ROUND_TRIP: Duration = Duration::from_millis(10);

/// Records the number of keys in each claim. The id `locked` blocks its claim, and `broken` fails a
/// shared one.
#[derive(Clone, Default)]
struct Remote {
    store: MemoryIdempotencyStore,
    claims: Arc<Mutex<Vec<usize>>>,
}

impl IdempotencyStore for Remote {
    async fn is_confirmed(&self, key: &str) -> Result<bool> {
        self.store.is_confirmed(key).await
    }

    async fn confirm(&self, lease: &Lease) -> Result<()> {
        self.store.confirm(lease).await
    }

    async fn release(&self, lease: &Lease) -> Result<()> {
        self.store.release(lease).await
    }

    async fn claim(&self, key: &TypedKey) -> TypedClaim<Claim> {
        self.claims.lock().unwrap().push(1);
        sleep(if key.key().ends_with("/locked") { ROUND_TRIP * 1_000 } else { ROUND_TRIP }).await;
        self.store.claim(key).await
    }

    async fn claim_batch(&self, keys: &[TypedKey]) -> Result<Vec<Option<Claim>>> {
        self.claims.lock().unwrap().push(keys.len());
        sleep(ROUND_TRIP).await;
        if keys.iter().any(|key| key.key().ends_with("/broken")) {
            return Err(Error::new(ErrorKind::Store, "claim keys: on purpose"));
        }
        let mut claims = Vec::new();
        for key in keys {
            claims.push(self.store.claim(key).await?.ok());
        }
        Ok(claims)
    }

    async fn renew(&self, lease: &Lease) -> Result<bool> {
        self.store.renew(lease).await
    }

    fn lease(&self) -> Option<Duration> {
        IdempotencyStore::lease(&self.store)
    }

    fn retention(&self) -> Option<Duration> {
        IdempotencyStore::retention(&self.store)
    }
}

/// Starts a consumer on a backlog with these ids.
async fn start(ids: &str) -> (Fixture, Consumer, Remote, Gate) {
    let (fixture, store, gate) =
        (Fixture::new(&Broker::memory()).await, Remote::default(), Gate::open());
    for id in ids.split(' ') {
        fixture.mq.send_to_queue(&fixture.queue, id).id(id).await.unwrap();
    }
    let builder = fixture.mq.consumer(&*fixture.queue).concurrency(8).idempotent(store.clone());
    let consumer = builder.start(gate.handler()).await.unwrap();
    (fixture, consumer, store, gate)
}

// promise: ID-24
#[tokio::test(start_paused = true)]
async fn first_claim_is_immediate_and_rest_coalesce() {
    let (_fixture, consumer, store, gate) = start("a b c d c").await;
    sleep(ROUND_TRIP / 2).await;
    assert_eq!(*store.claims.lock().unwrap(), [1]);
    settled(&consumer, 5).await;
    // The repeated key is claimed by itself.
    assert_eq!(*store.claims.lock().unwrap(), [1, 3, 1]);
    assert_eq!(gate.begun_sorted(), ["a", "b", "c", "d"]);
}

// promise: ID-24
#[tokio::test(start_paused = true)]
async fn blocked_claim_does_not_delay_other_keys() {
    let (_fixture, consumer, _, gate) = start("locked a b").await;
    sleep(ROUND_TRIP * 10).await;
    assert_eq!(gate.begun_sorted(), ["a", "b"]);
    settled(&consumer, 3).await;
}

// promise: ID-10
#[tokio::test(start_paused = true)]
async fn failed_coalesced_claim_falls_back_per_key() {
    let (_fixture, consumer, store, gate) = start("a broken b").await;
    settled(&consumer, 3).await;
    assert_eq!(*store.claims.lock().unwrap(), [1, 2, 1, 1]);
    assert_eq!(gate.begun_sorted(), ["a", "b", "broken"]);
}
