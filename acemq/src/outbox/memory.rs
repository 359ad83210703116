//! In-memory outbox for tests.

mod recurring;
mod rows;
mod timers;

use std::{
    collections::BTreeSet,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;
use uuid::Uuid;

use self::rows::{RecordRow, Rows};
use super::{
    order::RelayOrder,
    record::OutboxRecord,
    store::{ClaimRequest, ClaimedRecord, FailedRecord, OutboxSignal, RecordClaim, RelayLock},
    traits::{Discard, OutboxCounts, OutboxStore, StuckRecord},
};
use crate::{
    error::Result,
    util::{
        clock::{CENTURY, Clock},
        sync::Mutex,
    },
};

const DEFAULT_MAX_ATTEMPTS: u32 = 10;
const MAX_REASON_CHARS: usize = 1_000;

/// An in-memory outbox for tests.
///
/// Leases, attempts and retry delays work as in the SQL stores. It uses tokio's clock, so tests can
/// pause and advance time. Clones share their records; give each relay its own clone.
///
/// It cannot join a database transaction, so `add` does not accept one:
///
/// ```
/// use acemq::{Envelope, OutboxRecord, outbox::{MemoryOutboxStore, OutboxStore}};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> acemq::Result<()> {
/// let outbox = MemoryOutboxStore::new();
/// let envelope = Envelope::new("order.placed");
/// outbox.add(&OutboxRecord::new("orders", "order.placed", "text/plain", "o-1", &envelope)?);
/// assert_eq!(outbox.pending_count().await?, 1);
/// # Ok(()) }
/// ```
///
/// ```compile_fail,E0061
/// # use acemq::{OutboxRecord, outbox::MemoryOutboxStore};
/// # struct Transaction;
/// # fn example(transaction: &mut Transaction, record: &OutboxRecord) {
/// MemoryOutboxStore::new().add(transaction, record);
/// # }
/// ```
pub struct MemoryOutboxStore {
    name: String,
    max_attempts: u32,
    clock: Clock,
    signal: OutboxSignal,
    rows: Arc<Mutex<Rows>>,
    /// The leader lock.
    leader: Arc<tokio::sync::Mutex<()>>,
    /// Whether this clone has claimed by ordering key.
    is_by_key: AtomicBool,
}

impl MemoryOutboxStore {
    /// Creates an empty outbox.
    #[must_use]
    pub fn new() -> Self {
        Self {
            name: new_name(),
            max_attempts: DEFAULT_MAX_ATTEMPTS,
            clock: Clock::start(),
            signal: OutboxSignal::new(),
            rows: Arc::default(),
            leader: Arc::default(),
            is_by_key: AtomicBool::new(false),
        }
    }

    /// Sets the number of failed attempts after which a record is [stuck](StuckRecord). Default 10,
    /// at least 1.
    #[must_use]
    pub fn max_attempts(mut self, max_attempts: u32) -> Self {
        self.max_attempts = max_attempts.max(1);
        self
    }

    /// Returns all records, including published ones, in the order in which they are due. See
    /// [`OutboxRecord::to_message`] for their payloads.
    #[must_use]
    pub fn records(&self) -> Vec<OutboxRecord> {
        let mut records: Vec<_> =
            self.rows.lock().by_id.values().map(|row| row.record.clone()).collect();
        records.sort_by(|a, b| (a.created_at(), a.id()).cmp(&(b.created_at(), b.id())));
        records
    }

    /// Adds a record, as if its transaction had committed. A repeated record is ignored.
    ///
    /// # Panics
    /// If [`try_add`](Self::try_add) would fail.
    #[track_caller]
    #[expect(clippy::panic, reason = "a test must fail rather than lose the message")]
    pub fn add(&self, record: &OutboxRecord) {
        if let Err(error) = self.try_add(record) {
            panic!("{error}");
        }
    }

    /// Like [`add`](Self::add), but returns the error that an SQL outbox would.
    ///
    /// # Errors
    /// [`ErrorKind::Conflict`](crate::ErrorKind::Conflict) if the outbox has the id with another
    /// exchange, routing key or message type.
    pub fn try_add(&self, record: &OutboxRecord) -> Result<()> {
        self.add_all(std::slice::from_ref(record))
    }

    /// Deletes a [delayed](crate::publish::MakeRecord::after) record. Returns `false` if a relay has claimed
    /// it, or no delayed record has this id.
    pub fn cancel(&self, id: &str) -> bool {
        let mut rows = self.rows.lock();
        let is_in_time = rows.by_id.get(id).is_some_and(RecordRow::is_delayed);
        if is_in_time {
            rows.remove(id);
        }
        is_in_time
    }

    /// Adds all of the records or, after a conflict, none.
    pub(crate) fn add_all(&self, records: &[OutboxRecord]) -> Result<()> {
        let is_new = self.rows.lock().add_all(records, self.clock.now())?;
        if is_new {
            self.signal.wake();
        }
        Ok(())
    }
}

impl Default for MemoryOutboxStore {
    fn default() -> Self {
        Self::new()
    }
}

impl Clone for MemoryOutboxStore {
    /// Shares the records under a new holder name, so relays on different clones are distinct.
    fn clone(&self) -> Self {
        Self {
            name: new_name(),
            max_attempts: self.max_attempts,
            clock: self.clock,
            signal: self.signal.clone(),
            rows: Arc::clone(&self.rows),
            leader: Arc::clone(&self.leader),
            is_by_key: AtomicBool::new(false),
        }
    }
}

impl fmt::Debug for MemoryOutboxStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryOutboxStore")
            .field("name", &self.name)
            .field("max_attempts", &self.max_attempts)
            .finish_non_exhaustive()
    }
}

impl OutboxStore for MemoryOutboxStore {
    async fn claim_batch(&self, size: usize, lease: Duration) -> Result<Vec<ClaimedRecord>> {
        self.claim(ClaimRequest::new(size, lease)).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<ClaimedRecord>> {
        let now = self.clock.now();
        self.is_by_key.fetch_or(request.order == RelayOrder::PerOrderingKey, Ordering::Relaxed);
        let lease_end = Instant::now() + request.lease.min(CENTURY);
        let token = format!("{}/{}", self.name, Uuid::new_v4().simple());
        let mut rows = self.rows.lock();
        let mut bytes = 0;
        let mut claimed = Vec::new();
        for id in rows.claimable_ids(request, now) {
            let Some(row) = rows.by_id.get_mut(&id) else { continue };
            bytes += row.record.body().len() as u64;
            if bytes > request.bytes && !claimed.is_empty() {
                break;
            }
            row.locked_by = Some(token.clone());
            row.locked_until = Some(lease_end);
            row.due_at = None;
            let claim = RecordClaim::new(id, token.as_str());
            let record = ClaimedRecord::new(claim, row.attempts, Ok(row.record.clone()));
            let age = now.duration_since(row.record.created_at()).unwrap_or_default();
            claimed.push(record.with_age(age));
        }
        claimed.sort_by_cached_key(|it| rows.by_id.get(it.claim().id()).map(RecordRow::sort_key));
        Ok(claimed)
    }

    async fn lead(&self, wait: Duration) -> Result<Option<RelayLock>> {
        let leader = Arc::clone(&self.leader).lock_owned();
        let Ok(guard) = tokio::time::timeout(wait, leader).await else { return Ok(None) };
        Ok(Some(RelayLock::new(async move {
            let _guard = guard;
            std::future::pending().await
        })))
    }

    async fn mark_published(&self, claims: &[RecordClaim]) -> Result<()> {
        let now = self.clock.now();
        let mut rows = self.rows.lock();
        for claim in claims {
            let Some(row) = rows.by_id.get_mut(claim.id()) else { continue };
            row.published_at.get_or_insert(now);
            row.unlock();
            let sort_key = row.sort_key();
            rows.waiting.remove(&sort_key);
            rows.exhausted.remove(&sort_key);
        }
        Ok(())
    }

    async fn mark_failed(&self, failures: &[FailedRecord]) -> Result<()> {
        let now = Instant::now();
        let mut rows = self.rows.lock();
        for failure in failures {
            let Some(row) = rows.claimed_by(&failure.claim) else { continue };
            row.attempts = row.attempts.saturating_add(1);
            row.last_error = Some(failure.reason.chars().take(MAX_REASON_CHARS).collect());
            row.locked_by = None;
            row.locked_until = Some(now + failure.retry_after.min(CENTURY));
            if row.attempts >= self.max_attempts {
                let sort_key = row.sort_key();
                rows.waiting.remove(&sort_key);
                rows.exhausted.insert(sort_key);
            }
        }
        Ok(())
    }

    async fn give_back(&self, claims: &[RecordClaim]) -> Result<()> {
        let mut rows = self.rows.lock();
        for claim in claims {
            if let Some(row) = rows.claimed_by(claim) {
                row.unlock();
            }
        }
        Ok(())
    }

    async fn renew(&self, claims: &[RecordClaim], lease: Duration) -> Result<()> {
        let now = Instant::now();
        let mut rows = self.rows.lock();
        for claim in claims {
            if let Some(row) = rows.claimed_by(claim) {
                row.locked_until = Some(now + lease.min(CENTURY));
            }
        }
        Ok(())
    }

    async fn pending_count(&self) -> Result<u64> {
        Ok(self.counts().await?.pending())
    }

    async fn counts(&self) -> Result<OutboxCounts> {
        let now = self.clock.now();
        let rows = self.rows.lock();
        let claimed = rows.waiting_rows().filter(|row| row.is_claimed(now)).count() as u64;
        let scheduled = rows.waiting_rows().filter(|row| row.is_scheduled(now)).count() as u64;
        let first = rows.waiting_rows().find(|row| !row.is_scheduled(now));
        let first = first.map(|row| row.record.created_at());
        let oldest = first.into_iter().chain(rows.exhausted.first().map(|(time, _)| *time)).min();
        Ok(OutboxCounts {
            waiting: rows.waiting.len() as u64 - claimed - scheduled,
            claimed,
            exhausted: rows.exhausted.len() as u64,
            oldest: oldest.map(|created_at| now.duration_since(created_at).unwrap_or_default()),
            scheduled,
        })
    }

    async fn stuck(&self, limit: usize) -> Result<Vec<StuckRecord>> {
        let rows = self.rows.lock();
        let stuck = rows.exhausted.iter().filter_map(|(_, id)| rows.by_id.get(id)).map(|row| {
            let record = &row.record;
            let mut stuck = StuckRecord::new(
                record.id(),
                record.exchange(),
                record.routing_key(),
                row.attempts,
            );
            stuck.last_error.clone_from(&row.last_error);
            stuck.created_at = Some(record.created_at());
            stuck
        });
        Ok(stuck.take(limit).collect())
    }

    async fn retry(&self, id: &str) -> Result<bool> {
        let retried = self.rows.lock().retry(id);
        self.signal.wake();
        Ok(retried)
    }

    async fn retry_all(&self) -> Result<u64> {
        let retried = {
            let mut rows = self.rows.lock();
            let ids: Vec<String> = rows.exhausted.iter().map(|(_, id)| id.clone()).collect();
            ids.iter().filter(|id| rows.retry(id)).count() as u64
        };
        self.signal.wake();
        Ok(retried)
    }

    async fn discard(&self, id: &str) -> Result<Discard> {
        let now = self.clock.now();
        let mut rows = self.rows.lock();
        match rows.by_id.get(id).filter(|row| row.published_at.is_none()) {
            None => return Ok(Discard::NotFound),
            Some(row) if row.is_claimed(now) => return Ok(Discard::Claimed),
            Some(_) => rows.remove(id),
        }
        Ok(Discard::Removed)
    }

    async fn purge_published(&self, older_than: Duration) -> Result<u64> {
        let now = self.clock.now();
        let mut rows = self.rows.lock();
        let before = rows.by_id.len();
        rows.by_id.retain(|_, row| {
            row.published_at.is_none_or(|at| {
                // The age is zero if the clock was set back.
                now.duration_since(at).unwrap_or_default() < older_than
            })
        });
        Ok((before - rows.by_id.len()) as u64)
    }

    async fn other_relays(&self) -> Result<Vec<String>> {
        let now = self.clock.now();
        let is_by_key = self.is_by_key.load(Ordering::Relaxed);
        let rows = self.rows.lock();
        let holders: BTreeSet<&str> = rows
            .by_id
            .values()
            .filter(|row| row.published_at.is_none() && !row.is_free(now))
            .filter(|row| !is_by_key || row.record.ordering_key().is_some())
            .filter_map(|row| row.locked_by.as_deref()?.split('/').next())
            .filter(|name| *name != self.name)
            .collect();
        Ok(holders.into_iter().map(str::to_owned).collect())
    }

    fn signal(&self) -> Option<OutboxSignal> {
        Some(self.signal.clone())
    }
}

fn new_name() -> String {
    format!("memory-{:08x}", fastrand::u32(..))
}

#[cfg(test)]
mod tests;
