//! The [`OutboxStore`] trait and the results of its administrative methods.

use std::{
    future::Future,
    time::{Duration, SystemTime},
};

use super::{
    sample::OutboxSample,
    store::{ClaimRequest, ClaimedRecord, FailedRecord, OutboxSignal, RecordClaim, RelayLock},
};
use crate::error::{Error, ErrorKind, Result};

/// A record that has exhausted its attempts. An operator must retry or discard it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StuckRecord {
    /// The record's id, which is the message id.
    pub id: String,
    /// The target exchange.
    pub exchange: String,
    /// The routing key.
    pub routing_key: String,
    /// How many attempts have failed.
    pub attempts: u32,
    /// The error of the last attempt.
    pub last_error: Option<String>,
    /// The creation time.
    pub created_at: Option<SystemTime>,
}

impl StuckRecord {
    /// Creates a stuck record with no error or creation time.
    #[must_use]
    pub fn new(
        id: impl Into<String>,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
        attempts: u32,
    ) -> Self {
        Self {
            id: id.into(),
            exchange: exchange.into(),
            routing_key: routing_key.into(),
            attempts,
            last_error: None,
            created_at: None,
        }
    }
}

/// Counts of unpublished records by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutboxCounts {
    /// Records waiting for a relay or for their next attempt.
    pub waiting: u64,
    /// Records leased by a relay.
    pub claimed: u64,
    /// Records with no attempts left.
    pub exhausted: u64,
    /// The age of the oldest pending record, by the store's clock. That of a delayed record counts
    /// from its due time.
    pub oldest: Option<Duration>,
    /// Delayed records that are not yet due.
    pub scheduled: u64,
}

impl OutboxCounts {
    /// Creates the counts, with no scheduled records.
    #[must_use]
    pub fn new(waiting: u64, claimed: u64, exhausted: u64, oldest: Option<Duration>) -> Self {
        Self { waiting, claimed, exhausted, oldest, scheduled: 0 }
    }

    /// The total of unpublished records, except the scheduled ones.
    #[must_use]
    pub fn pending(&self) -> u64 {
        self.waiting + self.claimed + self.exhausted
    }
}

/// The result of [`OutboxStore::discard`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "a record that a relay holds is not discarded"]
pub enum Discard {
    /// The record was deleted and will not be published.
    Removed,
    /// The record was kept because a relay may be publishing it. Retry later.
    Claimed,
    /// No unpublished record has this id.
    NotFound,
}

/// Storage for outbox records.
///
/// A custom store must implement [`claim_batch`](Self::claim_batch),
/// [`renew`](Self::renew), [`mark_published`](Self::mark_published) and
/// [`mark_failed`](Self::mark_failed). The methods can be written as `async fn`. Adding records is
/// not part of the trait, because each store has its own transaction type, and must add a record in
/// the caller's transaction.
///
/// A claim must be atomic in the database, or two relays can take the same record. It must also
/// expire, or a crashed relay holds its records forever.
///
/// A *fenced* method must ignore claims whose token no longer matches the record's.
///
/// A wrapper must forward every method, including the provided ones. Without [`stuck`](Self::stuck)
/// and [`sample`](Self::sample), health and the gauges miss stuck records.
pub trait OutboxStore: Send + Sync + 'static {
    /// Claims up to `size` unpublished records, oldest first, for at least `lease`. Must skip
    /// exhausted records and records that another relay holds.
    fn claim_batch(
        &self,
        size: usize,
        lease: Duration,
    ) -> impl Future<Output = Result<Vec<ClaimedRecord>>> + Send;

    /// Claims records for a relay. The default calls [`claim_batch`](Self::claim_batch), ignores
    /// the byte limit and supports only relaxed order.
    ///
    /// An ordered claim must have no gaps. It returns the oldest unpublished records of each key
    /// ([`PerOrderingKey`](crate::outbox::RelayOrder::PerOrderingKey)) or of the table
    /// ([`Strict`](crate::outbox::RelayOrder::Strict)), stopping at the first that is claimed, not yet due
    /// or exhausted.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] if the store cannot preserve the order.
    fn claim(
        &self,
        request: ClaimRequest,
    ) -> impl Future<Output = Result<Vec<ClaimedRecord>>> + Send {
        async move {
            if request.order.is_ordered() {
                return Err(unsupported("claim records in order"));
            }
            self.claim_batch(request.records, request.lease).await
        }
    }

    /// Acquires the leader lock. Returns `None` if another relay still holds it after `wait`.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] by default, which rules out the ordered modes. Records with an
    /// ordering key then fail, unless the relay's order is set to `Relaxed`.
    fn lead(&self, _wait: Duration) -> impl Future<Output = Result<Option<RelayLock>>> + Send {
        async { Err(unsupported("acquire the leader lock for an ordered relay")) }
    }

    /// Listens for records from other processes and wakes the [signal](Self::signal). A started
    /// relay runs this in addition to polling. The default does nothing.
    fn listen(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Marks records as published. Not fenced: the broker has the messages even if the claim was
    /// lost. Retried with the same arguments after an error.
    fn mark_published(&self, claims: &[RecordClaim]) -> impl Future<Output = Result<()>> + Send;

    /// Counts an attempt for each record, stores the reason and delays the record by `retry_after`.
    /// Fenced, and must not change a published record. Retried with the same arguments after an
    /// error.
    fn mark_failed(&self, failures: &[FailedRecord]) -> impl Future<Output = Result<()>> + Send;

    /// Releases records without counting an attempt. Fenced. The default lets their leases expire,
    /// so the first batch with an ordering key, which a default relay releases, waits for a lease.
    #[doc(alias = "release", alias = "unclaim")]
    fn give_back(&self, _claims: &[RecordClaim]) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Extends the claims to `lease` from now, so that no other relay publishes a slow batch again.
    /// Fenced.
    fn renew(
        &self,
        claims: &[RecordClaim],
        lease: Duration,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Counts the waiting, claimed and exhausted records.
    fn pending_count(&self) -> impl Future<Output = Result<u64>> + Send {
        async { Err(unsupported("count the pending records")) }
    }

    /// Counts unpublished records by state.
    fn counts(&self) -> impl Future<Output = Result<OutboxCounts>> + Send {
        async { Err(unsupported("count the records")) }
    }

    /// Counts records for a relay's gauges. To bound its cost, a store may look at only the oldest
    /// `limit` due records and `limit` scheduled ones.
    ///
    /// The default calls [`counts`](Self::counts), so the age of a backlog may be that of a stuck
    /// record.
    fn sample(&self, _limit: u64) -> impl Future<Output = Result<OutboxSample>> + Send {
        async {
            let OutboxCounts { waiting, claimed, exhausted, oldest, scheduled } =
                self.counts().await?;
            let backlog = waiting + claimed;
            let oldest = oldest.filter(|_| backlog > 0);
            Ok(OutboxSample { backlog, oldest, stuck: exhausted, scheduled })
        }
    }

    /// Lists up to `limit` exhausted records, oldest first.
    fn stuck(&self, _limit: usize) -> impl Future<Output = Result<Vec<StuckRecord>>> + Send {
        async { Err(unsupported("list the stuck records")) }
    }

    /// Resets an exhausted record's attempts and makes it due now, keeping its last error. Returns
    /// `false` if no exhausted record has this id.
    fn retry(&self, _id: &str) -> impl Future<Output = Result<bool>> + Send {
        async { Err(unsupported("retry an exhausted record")) }
    }

    /// Applies [`retry`](Self::retry) to all exhausted records and returns their number.
    fn retry_all(&self) -> impl Future<Output = Result<u64>> + Send {
        async { Err(unsupported("retry the exhausted records")) }
    }

    /// Deletes an unpublished record, exhausted or not, unless a relay holds it.
    fn discard(&self, _id: &str) -> impl Future<Output = Result<Discard>> + Send {
        async { Err(unsupported("discard a record")) }
    }

    /// Deletes records published more than `older_than` ago and returns their number. Unpublished
    /// records are kept. The relay itself never deletes rows.
    ///
    /// A SQL outbox also deletes the stamps of the ordering keys that have been idle for that long.
    fn purge_published(&self, _older_than: Duration) -> impl Future<Output = Result<u64>> + Send {
        async { Err(unsupported("purge the published records")) }
    }

    /// Returns the names of other relays with unexpired claims. The relay calls this periodically,
    /// and a leader logs a warning if there are any.
    ///
    /// A store that claims [by ordering key](crate::outbox::RelayOrder::PerOrderingKey) should list only
    /// the holders of records that have one. Default relays publish the others without the lock.
    fn other_relays(&self) -> impl Future<Output = Result<Vec<String>>> + Send {
        async { Ok(Vec::new()) }
    }

    /// Returns the signal that announces new records. By default there is none and the relay only
    /// polls.
    fn signal(&self) -> Option<OutboxSignal> {
        None
    }
}

fn unsupported(operation: &str) -> Error {
    Error::new(
        ErrorKind::Unsupported,
        format!("cannot {operation}: not supported by this outbox store"),
    )
}
