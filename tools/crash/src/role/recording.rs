//! The ledger and the crash points of a consumer that holds leases.

use std::{sync::Arc, time::Duration};

use acemq::idempotency::{
    Claim, IdempotencyStore, Lease, SharedIdempotencyStore, TypedClaim, TypedKey,
};

use super::{CrashPoint, Fuse, Worker};
use crate::ledger::{Event, Ledger, Moment};

/// Wraps a store to record its calls in the worker's ledger.
pub(super) fn recording(inner: SharedIdempotencyStore, worker: &Worker) -> SharedIdempotencyStore {
    let ledger = Arc::clone(&worker.ledger);
    SharedIdempotencyStore::new(Recording { inner, ledger, fuse: Arc::clone(&worker.fuse) })
}

struct Recording {
    inner: SharedIdempotencyStore,
    ledger: Arc<Ledger>,
    fuse: Arc<Fuse>,
}

/// Extracts the message id from a `queue/id` key.
fn id(key: &str) -> impl Iterator<Item = &str> {
    key.rsplit('/').take(1)
}

impl Recording {
    async fn confirming(
        &self,
        leases: &[Lease],
        confirm: impl Future<Output = acemq::Result<()>>,
    ) -> acemq::Result<()> {
        let ids: Vec<&str> = leases.iter().flat_map(|lease| id(lease.key())).collect();
        self.fuse.reached(CrashPoint::BeforeConfirm, ids.clone().into_iter());
        let from = Moment::now();
        let confirmed =
            self.fuse.during(CrashPoint::InConfirm, ids.clone().into_iter(), confirm).await;
        let event = if confirmed.is_ok() { Event::Done } else { Event::Unsure };
        self.ledger.record_since(from, event, ids.clone());
        self.fuse.reached(CrashPoint::AfterConfirm, ids.into_iter());
        confirmed
    }
}

impl IdempotencyStore for Recording {
    async fn is_confirmed(&self, key: &str) -> acemq::Result<bool> {
        self.inner.is_confirmed(key).await
    }

    async fn claim(&self, key: &TypedKey) -> TypedClaim<Claim> {
        let from = Moment::now();
        let claim = self.inner.claim(key).await?;
        if matches!(claim, Ok(Claim::Owned(_))) {
            self.ledger.record_since(from, Event::Claimed, id(key.key()));
            self.fuse.reached(CrashPoint::AfterClaim, id(key.key()));
        }
        Ok(claim)
    }

    async fn claim_batch(&self, keys: &[TypedKey]) -> acemq::Result<Vec<Option<Claim>>> {
        let from = Moment::now();
        let claims = self.inner.claim_batch(keys).await?;
        // A line each, because the driver recognizes a relay's claim by its several ids.
        for claim in &claims {
            if let Some(Claim::Owned(lease)) = claim {
                self.ledger.record_since(from, Event::Claimed, id(lease.key()));
            }
        }
        self.fuse.reached(CrashPoint::AfterClaim, keys.iter().map(TypedKey::key).flat_map(id));
        Ok(claims)
    }

    async fn confirm(&self, lease: &Lease) -> acemq::Result<()> {
        self.confirming(std::slice::from_ref(lease), self.inner.confirm(lease)).await
    }

    async fn confirm_batch(&self, leases: &[Lease]) -> acemq::Result<()> {
        self.confirming(leases, self.inner.confirm_batch(leases)).await
    }

    async fn release(&self, lease: &Lease) -> acemq::Result<()> {
        self.ledger.record(Event::Releasing, id(lease.key()));
        self.inner.release(lease).await
    }

    async fn renew(&self, lease: &Lease) -> acemq::Result<bool> {
        let from = Moment::now();
        let held = self.inner.renew(lease).await?;
        if held {
            self.ledger.record_since(from, Event::Renewed, id(lease.key()));
        }
        Ok(held)
    }

    async fn check(&self) -> acemq::Result<()> {
        self.inner.check().await
    }

    fn lease(&self) -> Option<Duration> {
        self.inner.lease()
    }

    fn retention(&self) -> Option<Duration> {
        self.inner.retention()
    }

    async fn purge_expired(&self) -> acemq::Result<u64> {
        self.inner.purge_expired().await
    }

    async fn size(&self) -> acemq::Result<u64> {
        self.inner.size().await
    }
}
