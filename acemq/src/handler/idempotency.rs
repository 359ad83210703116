//! Acquiring, renewing, confirming and releasing a handler's idempotency claim.
//!
//! Without a transaction, the handler's effect and its record cannot commit together. A claim is therefore a
//! lease: it keeps a duplicate out while the handler runs, and expires if the process dies. Once the handler has
//! succeeded, its confirmation is retried through any outage, because the message would otherwise run again.

use std::{
    collections::HashSet,
    ops::ControlFlow,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures_util::future::join_all;

use super::{
    coalescer::{Coalesced, Coalescer},
    context::HandlerContext,
    job::Job,
    stages::InboxLimits,
    store_outage::{Outage, wait_for_store},
    verdict::Verdict,
};
use crate::{
    error::{ErrorKind, Result},
    idempotency::{Claim, IdempotencyStore, Lease, SharedIdempotencyStore, TypedClaim, TypedKey},
    runtime::{
        renew_periodically,
        store_call::{self, bounded},
    },
    util::sync::Mutex,
};

/// A claim may wait for a row lock, which must not hold up the claims of other keys for longer.
const MAX_CLAIM_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct Deduplicator {
    store: SharedIdempotencyStore,
    claims: Coalescer<TypedKey, Claim>,
    confirmations: Coalescer<Lease, ()>,
    /// Cleared once the store reports that it cannot claim several keys in one call.
    claims_batches: AtomicBool,
    /// Keys whose handler ran here and whose confirmation is still being written. They are not
    /// handled again, even if their lease expires meanwhile.
    unconfirmed: Mutex<HashSet<String>>,
}

impl Deduplicator {
    pub(super) fn new(store: SharedIdempotencyStore) -> Self {
        Self {
            store,
            claims: Coalescer::new(MAX_CLAIM_DELAY),
            confirmations: Coalescer::new(store_call::TIMEOUT),
            claims_batches: AtomicBool::new(true),
            unconfirmed: Mutex::default(),
        }
    }

    pub(super) async fn check(&self) -> Result<()> {
        bounded(|| self.store.check()).await
    }

    pub(super) fn limits(&self) -> InboxLimits {
        InboxLimits {
            retention: self.store.retention(),
            lease: self.store.lease(),
            pool_size: None,
        }
    }

    /// Claims a key, waiting out any store outage.
    pub(super) async fn claim(&self, job: &Job<'_>, key: &TypedKey) -> Result<Claim, Verdict> {
        Ok(wait_for_store(job, || self.try_claim(key)).await??)
    }

    async fn try_claim(&self, key: &TypedKey) -> TypedClaim<Claim> {
        if self.has_run(key) {
            return Ok(Ok(Claim::InProgress));
        }
        let coalesced = match self.claims_batches.load(Ordering::Relaxed) {
            true => self.claims.call(|| key.clone(), |keys| self.claim_merged(keys)).await,
            false => Coalesced::Alone(None),
        };
        let claim = match coalesced {
            Coalesced::Done(claim) => Ok(claim),
            Coalesced::Alone(_turn) => bounded(|| self.store.claim(key)).await?,
        };
        // The store grants a key whose lease has expired. Its earlier handler may have finished in this process
        // during the call, and this one would repeat its effect.
        let has_run = matches!(claim, Ok(Claim::Owned(_))) && self.has_run(key);
        Ok(if has_run { Ok(Claim::InProgress) } else { claim })
    }

    fn has_run(&self, key: &TypedKey) -> bool {
        self.unconfirmed.lock().contains(key.key())
    }

    /// After a failure each handler claims its own key, and reports its own error.
    async fn claim_merged(&self, keys: Vec<TypedKey>) -> Vec<Option<Claim>> {
        self.claim_in_one_call(&keys).await.unwrap_or_default()
    }

    /// Leaves a key undecided if it is repeated or its handler has run here.
    async fn claim_in_one_call(&self, keys: &[TypedKey]) -> Result<Vec<Option<Claim>>> {
        let mut seen = HashSet::with_capacity(keys.len());
        let (places, distinct): (Vec<usize>, Vec<TypedKey>) = (keys.iter().enumerate())
            .filter(|(_, key)| seen.insert(key.key()) && !self.has_run(key))
            .map(|(place, key)| (place, key.clone()))
            .unzip();
        let found = bounded(|| self.store.claim_batch(&distinct)).await;
        if found.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unsupported) {
            self.claims_batches.store(false, Ordering::Relaxed);
        }
        let mut claims = vec![None; keys.len()];
        for (place, claim) in places.into_iter().zip(found?) {
            claims[place] = claim.filter(|_| !self.has_run(&keys[place]));
        }
        Ok(claims)
    }

    /// Claims the keys of a batch. It does not wait out an outage, during which the leases that it
    /// already has would expire.
    pub(super) async fn claim_batch(&self, keys: &[TypedKey]) -> Result<Vec<Option<Claim>>> {
        match self.claim_in_one_call(keys).await {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                let claims = join_all(keys.iter().map(|key| self.try_claim(key))).await;
                Ok(claims.into_iter().map(|claim| claim.ok()?.ok()).collect())
            }
            claims => claims,
        }
    }

    /// Renews the lease. Returns if it is lost or does not expire.
    pub(super) async fn keep_renewing(&self, lease: &Lease) {
        let Some(length) = self.store.lease().filter(|length| !length.is_zero()) else { return };
        let renew = || async {
            let is_held = bounded(|| self.store.renew(lease)).await?;
            Ok(if is_held { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        };
        renew_periodically(length, renew, |error| {
            tracing::warn!(key = lease.key(), %error, "failed to renew the idempotency claim");
        })
        .await;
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
        while let Err(error) = self.try_confirm(lease).await {
            tracing::warn!(
                key = lease.key(), %error,
                "failed to record a handled message in the idempotency store; retrying"
            );
            if cx.lifecycle.abort.run_until_cancelled(outage.pause(&error)).await.is_none() {
                tracing::error!(
                    key = lease.key(),
                    "the consumer closed before recording a handled message; it may be handled again"
                );
                return Verdict::Interrupted;
            }
        }
        Verdict::Accepted
    }

    async fn try_confirm(&self, lease: &Lease) -> Result<()> {
        let merged = |leases: Vec<Lease>| async move {
            // A failure may be due to one key, so each is then confirmed separately.
            vec![bounded(|| self.store.confirm_batch(&leases)).await.ok(); leases.len()]
        };
        match self.confirmations.call(|| lease.clone(), merged).await {
            Coalesced::Done(()) => Ok(()),
            Coalesced::Alone(_turn) => bounded(|| self.store.confirm(lease)).await,
        }
    }

    /// Like [`confirm`](Self::confirm), for the keys of a batch.
    pub(super) async fn confirm_batch(&self, cx: &HandlerContext, leases: &[Lease]) -> Verdict {
        let _guards: Vec<_> =
            leases.iter().map(|lease| Unconfirmed::new(self, lease.key())).collect();
        if bounded(|| self.store.confirm_batch(leases)).await.is_ok() {
            return Verdict::Accepted;
        }
        let verdicts = join_all(leases.iter().map(|lease| self.confirm(cx, lease))).await;
        let failure = verdicts.into_iter().find(|verdict| !matches!(verdict, Verdict::Accepted));
        failure.unwrap_or(Verdict::Accepted)
    }

    pub(super) async fn release_batch(&self, leases: &[Lease]) {
        join_all(leases.iter().map(|lease| self.release(lease))).await;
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
struct Unconfirmed<'a>(&'a Deduplicator, &'a str);

impl<'a> Unconfirmed<'a> {
    fn new(idempotency: &'a Deduplicator, key: &'a str) -> Self {
        idempotency.unconfirmed.lock().insert(key.to_owned());
        Self(idempotency, key)
    }
}

impl Drop for Unconfirmed<'_> {
    fn drop(&mut self) {
        self.0.unconfirmed.lock().remove(self.1);
    }
}
