//! An idempotency store that records its calls and fails on demand.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Error, ErrorKind, Result,
    idempotency::{Claim, IdempotencyStore, Lease, MemoryIdempotencyStore, TypedClaim, TypedKey},
};

/// A recorded call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Call {
    Claim,
    /// The startup check.
    Check,
    Confirm,
    /// A batch confirmation, recorded under its first key.
    ConfirmBatch,
    Release,
    Renew,
    /// A handler ran. This is not a store call.
    Handle,
}

#[derive(Clone)]
pub(crate) struct Spy {
    store: MemoryIdempotencyStore,
    calls: Arc<Mutex<Vec<(Call, String)>>>,
    failing: Arc<Mutex<Vec<Call>>>,
    refusing: Arc<Mutex<Vec<Call>>>,
    panicking: Arc<Mutex<Vec<Call>>>,
    confirm_takes: Duration,
}

impl Spy {
    pub(crate) fn on(store: MemoryIdempotencyStore) -> Self {
        Self {
            store,
            calls: Arc::default(),
            failing: Arc::default(),
            refusing: Arc::default(),
            panicking: Arc::default(),
            confirm_takes: Duration::ZERO,
        }
    }

    /// Sets the duration of a confirmation.
    pub(crate) fn confirm_takes(mut self, time: Duration) -> Self {
        self.confirm_takes = time;
        self
    }

    /// From now on these calls fail.
    pub(crate) fn fail(&self, calls: &[Call]) {
        *self.failing.lock().unwrap() = calls.to_vec();
    }

    /// From now on these calls fail permanently.
    pub(crate) fn refuse(&self, calls: &[Call]) {
        *self.refusing.lock().unwrap() = calls.to_vec();
    }

    /// From now on these calls panic.
    pub(crate) fn panic(&self, calls: &[Call]) {
        *self.panicking.lock().unwrap() = calls.to_vec();
    }

    /// Records that a handler ran.
    pub(crate) fn handled(&self, id: &str) {
        self.calls.lock().unwrap().push((Call::Handle, id.to_owned()));
    }

    /// The calls so far, without the startup check and renewals.
    pub(crate) fn calls(&self) -> Vec<Call> {
        let calls = self.calls.lock().unwrap();
        let told = |call: &Call| !matches!(call, Call::Check | Call::Renew);
        calls.iter().map(|(call, _)| *call).filter(told).collect()
    }

    pub(crate) fn count(&self, call: Call) -> usize {
        self.calls.lock().unwrap().iter().filter(|(made, _)| *made == call).count()
    }

    /// The keys that were claimed, each once.
    pub(crate) fn keys(&self) -> Vec<String> {
        let calls = self.calls.lock().unwrap();
        let mut keys: Vec<String> = calls
            .iter()
            .filter(|(call, _)| *call == Call::Claim)
            .map(|(_, key)| key.clone())
            .collect();
        keys.dedup();
        keys
    }

    fn note(&self, call: Call, key: &str) -> Result<()> {
        self.calls.lock().unwrap().push((call, key.to_owned()));
        let panics = self.panicking.lock().unwrap().contains(&call);
        assert!(!panics, "on purpose");
        if self.failing.lock().unwrap().contains(&call) {
            return Err(Error::new(ErrorKind::Store, "ask the store: it is down"));
        }
        if self.refusing.lock().unwrap().contains(&call) {
            return Err(Error::new(ErrorKind::NotFound, "ask the store: it has no table"));
        }
        Ok(())
    }
}

impl IdempotencyStore for Spy {
    async fn is_confirmed(&self, key: &str) -> Result<bool> {
        self.store.is_confirmed(key).await
    }

    async fn claim(&self, key: &TypedKey) -> TypedClaim<Claim> {
        self.note(Call::Claim, key.key())?;
        self.store.claim(key).await
    }

    async fn confirm(&self, lease: &Lease) -> Result<()> {
        self.note(Call::Confirm, lease.key())?;
        tokio::time::sleep(self.confirm_takes).await;
        self.store.confirm(lease).await
    }

    async fn confirm_batch(&self, leases: &[Lease]) -> Result<()> {
        self.note(Call::ConfirmBatch, leases[0].key())?;
        tokio::time::sleep(self.confirm_takes).await;
        self.store.confirm_batch(leases).await
    }

    async fn check(&self) -> Result<()> {
        self.note(Call::Check, "")
    }

    async fn release(&self, lease: &Lease) -> Result<()> {
        self.note(Call::Release, lease.key())?;
        self.store.release(lease).await
    }

    async fn renew(&self, lease: &Lease) -> Result<bool> {
        self.note(Call::Renew, lease.key())?;
        self.store.renew(lease).await
    }

    fn lease(&self) -> Option<Duration> {
        IdempotencyStore::lease(&self.store)
    }

    fn retention(&self) -> Option<Duration> {
        IdempotencyStore::retention(&self.store)
    }
}
