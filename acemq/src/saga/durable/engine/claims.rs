//! The claims that this process holds.
//!
//! When an outage outlasts the lease, a worker can claim an instance that a task of its own process
//! still holds. The new fencing token then goes to that task, so that no step is repeated.

use std::{collections::HashMap, sync::Arc};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::saga::durable::store::{ClaimedSaga, SagaClaim, SagaNext, SagaWrite, StoredSaga};
use crate::{error::Result, util::sync::Mutex};

#[derive(Default)]
pub(crate) struct Claims {
    /// By instance key.
    held: Mutex<HashMap<String, Arc<Mutex<Holder>>>>,
    /// One token for each claim request, cancelled when the request ends.
    requests: Mutex<Vec<CancellationToken>>,
}

/// An instance that no other task of this process holds.
pub(crate) struct Acquired {
    pub(crate) claim: HeldClaim,
    pub(crate) stored: StoredSaga,
    pub(crate) received_at: Instant,
}

/// A task's claim. It receives this process's later tokens for the instance until it is dropped.
pub(crate) struct HeldClaim {
    key: String,
    holder: Arc<Mutex<Holder>>,
    claims: Arc<Claims>,
}

/// A claim, and the row as its holder last knew it.
struct Holder {
    claim: SagaClaim,
    leased_at: Instant,
    state: String,
    claim_count: u32,
    /// The last write, which may not be applied yet.
    sent: Option<(String, SagaNext)>,
}

impl Holder {
    /// Whether a new claim directly follows this one, with no release or other claim in between.
    fn is_continued_by(&self, stored: &StoredSaga) -> bool {
        let is_next = stored.state == self.state && stored.claims == self.claim_count + 1;
        match &self.sent {
            Some((state, SagaNext::Keep(_))) => {
                is_next || (stored.state == *state && stored.claims == 1)
            }
            Some((state, _)) => is_next && stored.state != *state,
            None => is_next,
        }
    }
}

impl Claims {
    /// Sends a claim request, and returns the instances that need a task.
    pub(crate) async fn acquire<I: IntoIterator<Item = ClaimedSaga>>(
        self: &Arc<Self>,
        request: impl Future<Output = Result<I>>,
    ) -> Result<Vec<Acquired>> {
        let ended = CancellationToken::new();
        {
            let mut requests = self.requests.lock();
            requests.retain(|request| !request.is_cancelled());
            requests.push(ended.clone());
        }
        let _ended = ended.drop_guard();
        let sent_at = Instant::now();
        let claimed = request.await?;
        Ok(claimed.into_iter().filter_map(|claimed| self.receive(claimed, sent_at)).collect())
    }

    /// Registers a claim. Returns `None` if it went to the task that already holds the instance.
    pub(crate) fn receive(
        self: &Arc<Self>,
        claimed: ClaimedSaga,
        sent_at: Instant,
    ) -> Option<Acquired> {
        let ClaimedSaga { claim, stored } = claimed;
        let state = stored.state.clone();
        let new =
            Holder { claim, leased_at: sent_at, state, claim_count: stored.claims, sent: None };
        let mut held = self.held.lock();
        if let Some(mut holder) = held.get(&stored.key).map(|holder| holder.lock())
            && holder.is_continued_by(&stored)
        {
            *holder = Holder { sent: holder.sent.take(), ..new };
            return None;
        }
        let holder = Arc::new(Mutex::new(new));
        held.insert(stored.key.clone(), Arc::clone(&holder));
        Some(Acquired {
            claim: HeldClaim { key: stored.key.clone(), holder, claims: Arc::clone(self) },
            stored,
            received_at: Instant::now(),
        })
    }
}

impl HeldClaim {
    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    pub(crate) fn current(&self) -> SagaClaim {
        self.holder.lock().claim.clone()
    }

    /// When the last successful claim, write or renewal was sent. The store's lease started no
    /// earlier.
    pub(crate) fn leased_at(&self) -> Instant {
        self.holder.lock().leased_at
    }

    /// Makes a fenced call, and repeats it if this process has replaced the token meanwhile.
    /// Returns `false` if the claim was lost or released.
    pub(crate) async fn call<F>(&self, call: impl Fn(SagaClaim) -> F) -> Result<bool>
    where
        F: Future<Output = Result<bool>>,
    {
        loop {
            let claim = self.current();
            let sent_at = Instant::now();
            if call(claim.clone()).await? {
                self.record_lease(sent_at);
                return Ok(true);
            }
            // The response that carries the new token may still be on its way.
            let requests = self.claims.requests.lock().clone();
            for request in requests {
                request.cancelled().await;
            }
            if self.current() == claim {
                return Ok(false);
            }
        }
    }

    pub(crate) fn record_lease(&self, sent_at: Instant) {
        self.holder.lock().leased_at = sent_at;
    }

    /// Must precede every write, so that a claim that follows the write is recognized.
    pub(crate) fn record_sent(&self, write: &SagaWrite) {
        let mut holder = self.holder.lock();
        holder.sent = Some((write.state.clone(), write.next));
        // Rewriting a state resets its count. Too high a count could hide another process's claim.
        if holder.state == write.state {
            holder.claim_count = 0;
        }
    }

    /// Records that `write` is applied.
    pub(crate) fn record_saved(&self, write: &SagaWrite) {
        let mut holder = self.holder.lock();
        // Otherwise a later claim has already reported this state, with its count.
        if holder.state != write.state {
            holder.state.clone_from(&write.state);
            holder.claim_count = 0;
        }
    }
}

impl Drop for HeldClaim {
    fn drop(&mut self) {
        let mut held = self.claims.held.lock();
        if held.get(&self.key).is_some_and(|holder| Arc::ptr_eq(holder, &self.holder)) {
            held.remove(&self.key);
        }
    }
}
