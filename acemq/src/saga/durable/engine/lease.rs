//! An instance leased by this process: lease renewal and fenced writes.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    Engine,
    claims::{Acquired, HeldClaim},
    retry_budget::{MAX_BACKOFF, MIN_BACKOFF, RetryBudget},
    stranded,
};
use crate::saga::durable::{
    journal::{Journal, NextAction},
    steps::definition::Definition,
    store::{SagaNext, SagaStore, SagaWrite, key},
};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::{Backoff, store_call::bounded_as},
};

/// The number of times in a row that a write may fail while the store answers other calls.
const MAX_REJECTIONS: u32 = 20;
/// The same for an error that is not transient. It is lower, because the instance keeps its slot.
const MAX_PERMANENT_REJECTIONS: u32 = 8;
/// Bounds the renewals before an attempt, for a store whose every response is late.
const MAX_REFRESHES: u32 = 3;
/// The delay before an instance that cannot be resumed is due again.
const POSTPONE_DELAY: Duration = Duration::from_secs(60);

pub(crate) struct LeasedInstance<'e, S> {
    pub(crate) engine: &'e Engine<S>,
    /// The steps that the instance began with.
    pub(crate) definition: &'e Definition<S>,
    pub(crate) claim: HeldClaim,
    pub(crate) id: Arc<str>,
    pub(crate) journal: Journal,
    deadline_at: Option<SystemTime>,
    /// The time of the last write before the claim.
    updated_at: SystemTime,
    /// The time of the claim on the store's clock, and on the local one.
    claimed_at: (SystemTime, Instant),
}

impl<'e, S: SagaStore> LeasedInstance<'e, S> {
    /// Reads a claimed instance, and counts the crashes since its last write.
    ///
    /// # Errors
    /// Unreadable state. The instance is then postponed, with its state unchanged.
    pub(crate) async fn open(engine: &'e Engine<S>, acquired: Acquired) -> Result<Self> {
        let Acquired { claim, stored, received_at } = acquired;
        let definition = engine.require_definition(&stored)?;
        let mut journal = match engine.read_journal(&stored) {
            Ok(journal) => journal,
            Err(error) => {
                engine.unreadable.insert(claim.key(), &error);
                let next = SagaNext::After(POSTPONE_DELAY);
                let write = SagaWrite::new(stored.status, stored.state, next);
                return Err(release_after_error(engine, &claim, &write, error).await);
            }
        };
        journal.set_start_time(stored.created_at);
        if let Some(action) = definition.next_action(&journal) {
            journal.count_crashes(action, stored.claims, definition.leaves_doubt(action));
        }
        Ok(Self {
            engine,
            definition,
            claim,
            id: key::id_or_key(&engine.saga, &stored.key).into(),
            deadline_at: journal.deadline_of(&stored),
            journal,
            updated_at: stored.updated_at,
            claimed_at: (stored.read_at, received_at),
        })
    }

    /// The current time on the store's clock.
    pub(crate) fn now(&self) -> SystemTime {
        let (store_time, local_time) = self.claimed_at;
        store_time + local_time.elapsed()
    }

    /// The time until the saga's deadline, if one applies to `journal`. None does to a compensation,
    /// or once the pivot may have happened.
    fn time_left(&self, journal: &Journal, now: SystemTime) -> Option<Duration> {
        let applies = journal.failed.is_none() && !journal.may_be_past_pivot();
        let deadline = self.deadline_at.filter(|_| applies)?;
        Some(deadline.duration_since(now).unwrap_or_default())
    }

    pub(crate) fn is_overdue(&self, journal: &Journal, now: SystemTime) -> bool {
        self.time_left(journal, now).is_some_and(|left| left.is_zero())
    }

    pub(crate) fn cap_at_deadline(
        &self,
        journal: &Journal,
        duration: Duration,
        now: SystemTime,
    ) -> Duration {
        self.time_left(journal, now).map_or(duration, |left| duration.min(left))
    }

    pub(crate) fn next_action(&self) -> Option<NextAction> {
        self.definition.next_action(&self.journal)
    }

    pub(crate) fn start_attempt(&mut self, action: NextAction) {
        let now = self.now();
        self.definition.start_attempt(&mut self.journal, action, now);
    }

    /// Renews the lease if that is overdue, as after a call that waited out an outage. Returns
    /// `false` if the claim was lost.
    pub(crate) async fn refresh(&self, budget: RetryBudget) -> Result<bool> {
        for _ in 0..MAX_REFRESHES {
            if self.claim.leased_at().elapsed() < self.definition.settings.renewal_interval() {
                break;
            }
            if !budget.retry(&self.engine.store_waits, "renew a claim", || self.renew()).await? {
                self.warn_taken_over();
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn renew(&self) -> Result<bool> {
        let store = &self.engine.store;
        let lease = self.definition.settings.lease;
        self.claim.call(|claim| async move { store.renew(&claim, lease).await }).await
    }

    /// Runs `work` while renewing the lease. If the lease is lost, drops `work` and returns `None`.
    pub(crate) async fn while_renewing<T>(
        &self,
        fencing: Fencing,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        self.while_renewing_from(self.definition.settings.renewal_interval(), fencing, work).await
    }

    /// Like [`while_renewing`](Self::while_renewing), for an open transaction whose step is
    /// cancelled after `timeout`.
    ///
    /// Under snapshot isolation, a renewal makes the transaction's own write of the instance fail.
    /// So none is sent during a step that the lease covers, with time left to commit.
    pub(crate) async fn while_in_transaction<T>(
        &self,
        timeout: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let interval = self.definition.settings.renewal_interval();
        let latest = self.definition.settings.lease - interval / 2;
        let is_covered = self.claim.leased_at().elapsed().saturating_add(timeout) <= latest;
        let first = if is_covered { latest } else { interval };
        self.while_renewing_from(first, Fencing::Fenced, work).await
    }

    /// `first` is the age of the lease at its first renewal.
    async fn while_renewing_from<T>(
        &self,
        first: Duration,
        fencing: Fencing,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        tokio::select! {
            biased;
            output = &mut work => Some(output),
            () = self.renew_until_lost(first, fencing) => None,
        }
    }

    async fn renew_until_lost(&self, first: Duration, fencing: Fencing) {
        let claim = &self.claim;
        let lease = self.definition.settings.lease;
        let is_fenced = fencing == Fencing::Fenced;
        let interval = self.definition.settings.renewal_interval();
        let mut next_renewal = claim.leased_at() + first;
        let mut backoff = Backoff::for_renewal(lease);
        loop {
            // Unfenced work must end with the lease, even if the store hangs.
            let expires_at = claim.leased_at() + lease;
            let capped = |at: Instant| if is_fenced { at } else { at.min(expires_at) };
            sleep_until(capped(next_renewal)).await;
            let sent_at = Instant::now();
            if !is_fenced && sent_at >= expires_at {
                return;
            }
            let renew = bounded_as("renew a claim", || self.renew());
            let delay = match timeout_at(capped(sent_at + interval), renew).await {
                Ok(Ok(true)) => interval,
                Ok(Ok(false)) => return,
                Ok(Err(error)) => {
                    tracing::debug!(key = claim.key(), %error, "lease renewal failed");
                    backoff.next_delay()
                }
                Err(_) => {
                    tracing::debug!(key = claim.key(), "lease renewal timed out");
                    backoff.next_delay()
                }
            };
            next_renewal = Instant::now() + delay;
        }
    }

    /// Saves the journal, and keeps or releases the lease. Returns `false` if the claim was lost.
    pub(crate) async fn checkpoint(&self, next: SagaNext) -> Result<bool> {
        let write = self.journal.to_write(self.next_action(), next);
        self.save(&write, RetryBudget::Unbounded).await.map_err(SaveError::into_error)
    }

    /// Writes under the fencing token. Retries within `budget` during an outage, and a limited
    /// number of times while only this write fails. Returns `false` if the claim was lost.
    pub(crate) async fn save(
        &self,
        write: &SagaWrite,
        budget: RetryBudget,
    ) -> Result<bool, SaveError> {
        let is_saved = self.write_with_retries(write, budget).await?;
        match is_saved {
            true => self.claim.record_saved(write),
            false => self.warn_taken_over(),
        }
        Ok(is_saved)
    }

    async fn write_with_retries(
        &self,
        write: &SagaWrite,
        budget: RetryBudget,
    ) -> Result<bool, SaveError> {
        let Self { engine, claim, .. } = self;
        let started = Instant::now();
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let mut has_failed = false;
        let mut rejections = 0;
        let mut wait = None;
        loop {
            let error = match write_once(&engine.store, claim, write).await {
                Ok(true) => return Ok(true),
                // An earlier try may have been applied, and have released the claim.
                Ok(false) if has_failed => {
                    let status = self.verify_write(write, budget).await;
                    return Ok(status.map_err(SaveError::Unavailable)? == WriteStatus::Applied);
                }
                Ok(false) => return Ok(false),
                Err(error) => error,
            };
            if rejects_content(&error) || !budget.covers(&error) {
                return Err(SaveError::Rejected(error));
            }
            if !std::mem::replace(&mut has_failed, true) {
                tracing::warn!(
                    key = claim.key(), %error,
                    "cannot save the saga; keeping the claim and retrying until the store recovers"
                );
            }
            wait.get_or_insert_with(|| engine.store_waits.begin(&error));
            match self.verify_write(write, RetryBudget::NONE).await {
                Ok(WriteStatus::Applied) => return Ok(true),
                Ok(WriteStatus::ClaimLost) => return Ok(false),
                // The login precedes the write. Other calls succeed on the pool's open connections.
                Ok(WriteStatus::NotApplied) if error.kind() == ErrorKind::Authentication => {}
                // Other calls succeed, so this is no outage: the store rejects this write.
                Ok(WriteStatus::NotApplied) => {
                    wait = None;
                    rejections += 1;
                    if rejections >= max_rejections(&error) {
                        return Err(SaveError::Rejected(error));
                    }
                }
                Err(_) if budget.is_spent(started) => return Err(SaveError::Unavailable(error)),
                Err(_) => rejections = 0,
            }
            backoff.pause().await;
        }
    }

    /// Reads the row to learn whether a write with an unknown outcome was applied.
    pub(crate) async fn verify_write(
        &self,
        write: &SagaWrite,
        budget: RetryBudget,
    ) -> Result<WriteStatus> {
        let waits = &self.engine.store_waits;
        // Renew first: a renewal waits for the row lock of a write in progress; a read does not.
        let is_held = budget.retry(waits, "renew a claim", || self.renew()).await?;
        let found =
            budget.retry(waits, "load a saga", || self.engine.store.find(self.claim.key())).await?;
        let has_state = found.is_some_and(|stored| stored.state == write.state);
        let keeps_claim = matches!(write.next, SagaNext::Keep(_));
        Ok(match is_held {
            _ if has_state && is_held == keeps_claim => WriteStatus::Applied,
            true => WriteStatus::NotApplied,
            false => WriteStatus::ClaimLost,
        })
    }

    /// Saves the journal and releases the instance with a delay, so that it does not block others.
    /// Returns `error`.
    pub(crate) async fn postpone(&self, error: Error) -> Error {
        self.engine.postponed.raise(format!("the store rejects an instance's progress: {error}"));
        let write = self.journal.to_write(self.next_action(), SagaNext::After(POSTPONE_DELAY));
        release_after_error(self.engine, &self.claim, &write, error).await
    }

    /// Like [`postpone`](Self::postpone), for an instance that needs another release. It stores
    /// the `reason`, and reports the instance in the worker's health.
    pub(crate) async fn strand(&self, reason: &str, budget: RetryBudget) -> Error {
        let key = self.claim.key();
        let error = Error::new(ErrorKind::Decode, format!("cannot resume saga {key}: {reason}"));
        let now = self.now();
        let delay = stranded::delay(now.duration_since(self.updated_at).unwrap_or_default());
        let mut write = self.journal.hand_over(self.cap_at_deadline(&self.journal, delay, now));
        write.state = self.journal.to_stranded_json(reason);
        log_postponement(self.engine, key, &error);
        if let Err(unsaved) = self.write_with_retries(&write, budget).await {
            log_failed_release(key, &unsaved.into_error());
        }
        // After the write, so that a concurrent recheck finds the mark.
        self.engine.unreadable.insert(key, &error);
        error
    }

    /// Whether a lost claim was ended by a cancellation, a notification or a reply. Nothing else ends
    /// a lease early.
    pub(crate) fn was_revoked(&self) -> bool {
        self.claim.leased_at().elapsed() < self.definition.settings.lease
    }

    fn warn_taken_over(&self) {
        if self.was_revoked() {
            return;
        }
        tracing::warn!(
            key = self.claim.key(),
            "the lease expired and another process has taken over the saga"
        );
    }
}

/// Whether the store has refused what the write contains, so that no retry can succeed.
pub(super) fn rejects_content(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::TooLarge | ErrorKind::Conflict)
}

fn max_rejections(error: &Error) -> u32 {
    if error.is_transient() { MAX_REJECTIONS } else { MAX_PERMANENT_REJECTIONS }
}

async fn write_once<S: SagaStore>(store: &S, claim: &HeldClaim, write: &SagaWrite) -> Result<bool> {
    claim.record_sent(write);
    let send = || claim.call(|claim| async move { store.write(&claim, write).await });
    bounded_as("write a saga", send).await
}

/// Logs and returns `error`. Tries `write` only once, because the lease expires anyway.
async fn release_after_error<S: SagaStore>(
    engine: &Engine<S>,
    claim: &HeldClaim,
    write: &SagaWrite,
    error: Error,
) -> Error {
    log_postponement(engine, claim.key(), &error);
    if let Err(error) = write_once(&engine.store, claim, write).await {
        log_failed_release(claim.key(), &error);
    }
    error
}

fn log_postponement<S>(engine: &Engine<S>, key: &str, error: &Error) {
    tracing::error!(
        saga = %engine.saga, id = key::id_or_key(&engine.saga, key), %error,
        "cannot resume the saga; leaving it unchanged and retrying within {POSTPONE_DELAY:?}"
    );
}

fn log_failed_release(key: &str, error: &Error) {
    tracing::debug!(key, %error, "failed to release the saga; its lease will expire");
}

/// Whether the fencing token protects the effects of some work.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fencing {
    /// It takes effect only with a fenced write, so it runs until the store reports the claim lost.
    Fenced,
    /// It is cancelled as soon as the lease may have expired, because another process may rerun it.
    Unfenced,
}

pub(crate) enum SaveError {
    /// The outage outlasted the retry budget.
    Unavailable(Error),
    /// The error is not retried, or only this write kept failing.
    Rejected(Error),
}

impl SaveError {
    pub(crate) fn into_error(self) -> Error {
        match self {
            Self::Unavailable(error) | Self::Rejected(error) => error,
        }
    }
}

#[derive(PartialEq)]
pub(crate) enum WriteStatus {
    Applied,
    /// The claim is still held, so the write can be retried.
    NotApplied,
    ClaimLost,
}
