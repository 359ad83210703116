//! Acquiring, renewing, confirming and releasing a handler's idempotency claim.

use std::{collections::HashSet, time::Duration};

use super::{
    confirmations::Confirmations,
    context::HandlerContext,
    job::Job,
    store_outage::{Outage, wait_for_store},
    verdict::Verdict,
};
use crate::{
    error::Result,
    idempotency::{Claim, IdempotencyStore, Lease, SharedIdempotencyStore},
    store_call::bounded,
    sync::Mutex,
};

const SHORTEST_RENEWAL: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(super) struct Idempotency {
    store: SharedIdempotencyStore,
    confirmations: Confirmations,
    /// Keys whose handler ran here and whose confirmation is still being written. They are not
    /// handled again, even if their lease expires meanwhile.
    unconfirmed: Mutex<HashSet<String>>,
}

impl Idempotency {
    pub(super) fn new(store: SharedIdempotencyStore) -> Self {
        Self { store, confirmations: Confirmations::new(), unconfirmed: Mutex::default() }
    }

    pub(super) async fn check(&self) -> Result<()> {
        bounded(|| self.store.check()).await
    }

    pub(super) fn retention(&self) -> Option<Duration> {
        self.store.retention()
    }

    pub(super) fn lease(&self) -> Option<Duration> {
        self.store.lease()
    }

    /// Claims a key, waiting out any store outage.
    pub(super) async fn claim(&self, job: &Job<'_>, key: &str) -> Result<Claim, Verdict> {
        let try_claim = || async {
            if self.unconfirmed.lock().contains(key) {
                return Ok(Claim::InProgress);
            }
            bounded(|| self.store.try_claim(key)).await
        };
        let claim = wait_for_store(job, try_claim).await?;
        // An earlier handler may have finished during the call, after its lease expired.
        let has_run = matches!(claim, Claim::Owned(_)) && self.unconfirmed.lock().contains(key);
        Ok(if has_run { Claim::InProgress } else { claim })
    }

    /// Renews the lease at a third of its length. Returns if it is lost or does not expire.
    pub(super) async fn keep_renewing(&self, lease: &Lease) {
        let Some(length) = self.store.lease().filter(|length| !length.is_zero()) else { return };
        let mut interval = tokio::time::interval((length / 3).max(SHORTEST_RENEWAL));
        interval.tick().await;
        loop {
            interval.tick().await;
            match bounded(|| self.store.renew(lease)).await {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    tracing::warn!(key = lease.key(), %error, "failed to renew the idempotency claim");
                }
            }
        }
        tracing::warn!(
            key = lease.key(),
            "the idempotency claim was lost during handling; another consumer may also handle the \
             message"
        );
    }

    /// Records that the handler ran. Retries until the consumer is aborted.
    pub(super) async fn confirm(&self, cx: &HandlerContext, lease: &Lease) -> Verdict {
        let _unconfirmed = Unconfirmed::new(self, lease.key());
        let mut outage = Outage::new(cx);
        while let Err(error) = self.confirmations.confirm(&self.store, lease).await {
            tracing::warn!(
                key = lease.key(), %error,
                "failed to record a handled message in the idempotency store; retrying"
            );
            if cx.lifecycle.abort.run_until_cancelled(outage.pause(&error)).await.is_none() {
                tracing::error!(
                    key = lease.key(),
                    "the consumer closed before recording a handled message; it may be handled again"
                );
                return Verdict::Returned;
            }
        }
        Verdict::Accepted
    }

    /// Releases a claim. A failure is only logged, because the lease expires anyway.
    pub(super) async fn release(&self, lease: &Lease) {
        if let Err(error) = bounded(|| self.store.release(lease)).await {
            tracing::warn!(
                key = lease.key(), %error,
                "failed to release the idempotency claim; the next attempt waits for its lease to \
                 expire"
            );
        }
    }
}

/// Keeps a key in `unconfirmed` until dropped.
struct Unconfirmed<'a>(&'a Idempotency, &'a str);

impl<'a> Unconfirmed<'a> {
    fn new(idempotency: &'a Idempotency, key: &'a str) -> Self {
        idempotency.unconfirmed.lock().insert(key.to_owned());
        Self(idempotency, key)
    }
}

impl Drop for Unconfirmed<'_> {
    fn drop(&mut self) {
        self.0.unconfirmed.lock().remove(self.1);
    }
}
