//! Types for implementing a custom [`OutboxStore`](super::OutboxStore).
//!
//! Applications that use `acemq-sql` do not need this module. A relay sends the store a
//! [`ClaimRequest`], publishes each [`ClaimedRecord`] and reports the outcome with its
//! [`RecordClaim`]:
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use std::time::Duration;
//! use acemq::{Envelope, OutboxRecord, outbox::{ClaimRequest, MemoryOutboxStore, OutboxStore}};
//!
//! let store = MemoryOutboxStore::new();
//! let envelope = Envelope::new("order.placed");
//! store.add(&OutboxRecord::new("", "orders", "text/plain", "order-1", &envelope)?);
//!
//! for record in store.claim(ClaimRequest::new(100, Duration::from_secs(60))).await? {
//!     // The relay publishes `record.content()` here and waits for the confirm.
//!     store.mark_published(&[record.claim().clone()]).await?;
//! }
//! assert_eq!(store.pending_count().await?, 0);
//! # Ok(())
//! # }
//! ```
//!
//! # How the outbox differs from those of the other AceMQ libraries
//!
//! - A failed record waits before its next attempt, so that a brief fault does not use up its attempts.
//!   A broker outage uses none.
//! - The relay publishes a batch without waiting for each confirm. Unlike Java's, it shares the client's
//!   channel, so sends can wait behind its batch.
//! - A claim is renewed while its work runs. Except on SQLite, claims use `SKIP LOCKED`, so that
//!   replicas do not wait for each other.
//! - Adding a different message under a known id fails with `Conflict`, because ignoring it would lose
//!   that message.
//! - If the broker rejects a record, Ruby's `sweep` raises, whereas `drain_once` continues and counts it
//!   as failed.
//!
//! On a shared outbox, their relays keep no order, and retry an
//! unroutable record even if it has `allow_unroutable`. A writer that stamps records with its own clock
//! also breaks the order.

use std::time::Duration;

use tokio::time::Instant;

#[doc(hidden)]
pub use super::keyed_batch::KeyedBatch;
pub use super::{due::Due, lock::RelayLock, record::StoredRecord, signal::OutboxSignal};
use super::{order::RelayOrder, record::OutboxRecord};
use crate::error::{Error, Result};

/// The parameters of [`OutboxStore::claim`](crate::outbox::OutboxStore::claim).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClaimRequest {
    /// The maximum number of records, unless the store uses [`limit`](Self::limit).
    pub records: usize,
    /// The maximum total of stored body bytes. A larger record is claimed alone.
    pub bytes: u64,
    /// The lease duration.
    pub lease: Duration,
    /// The order that the claim must preserve.
    pub order: RelayOrder,
    backlog_limit: Option<usize>,
    is_continuation: bool,
}

impl ClaimRequest {
    /// Creates a request with relaxed order and no size limit.
    #[must_use]
    pub fn new(records: usize, lease: Duration) -> Self {
        Self {
            records,
            bytes: u64::MAX,
            lease,
            order: RelayOrder::Relaxed,
            backlog_limit: None,
            is_continuation: false,
        }
    }

    /// Limits the total of stored body bytes. A larger record is claimed alone.
    #[must_use]
    pub fn bytes(mut self, bytes: u64) -> Self {
        self.bytes = bytes;
        self
    }

    /// Sets the order that the claim must preserve.
    #[must_use]
    pub fn order(mut self, order: RelayOrder) -> Self {
        self.order = order;
        self
    }

    /// The maximum number of records for a store that enforces [`bytes`](field@Self::bytes). A relay
    /// without an explicit batch size allows more than [`records`](Self::records), to catch up
    /// quickly.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.backlog_limit.unwrap_or(self.records)
    }

    /// Whether the relay is still publishing its last claim. Like any claim, this one must start at
    /// the oldest unpublished record: a transaction may since have committed records on both sides
    /// of the last claim's end.
    ///
    /// In an ordered mode, the records of the claims that it continues need not block their keys.
    /// The relay releases the result unless it has published all of them.
    #[must_use]
    pub fn is_continuation(&self) -> bool {
        self.is_continuation
    }

    /// Sets the [`limit`](Self::limit).
    #[must_use]
    pub fn up_to(self, records: usize) -> Self {
        Self { backlog_limit: Some(records), ..self }
    }

    /// Marks the request as a [continuation](Self::is_continuation).
    #[must_use]
    pub fn continuing(self) -> Self {
        Self { is_continuation: true, ..self }
    }
}

/// Identifies a claimed record by its id and the claim's fencing token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecordClaim {
    id: String,
    token: String,
}

impl RecordClaim {
    /// Creates a claim. Pass an empty `token` if the store has no fencing tokens.
    #[must_use]
    pub fn new(id: impl Into<String>, token: impl Into<String>) -> Self {
        Self { id: id.into(), token: token.into() }
    }

    /// The record's id, which is the message id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The claim's fencing token.
    #[must_use]
    pub fn token(&self) -> &str {
        &self.token
    }
}

/// A record that a relay holds under a lease.
#[derive(Debug)]
pub struct ClaimedRecord {
    claim: RecordClaim,
    attempts: u32,
    content: Result<OutboxRecord>,
    /// The record's age at that instant.
    age: Option<(Duration, Instant)>,
}

impl ClaimedRecord {
    /// Creates a claimed record with `attempts` previous failures. Pass an error as `content` for
    /// an unreadable row: the relay fails that record and publishes the rest.
    #[must_use]
    pub fn new(claim: RecordClaim, attempts: u32, content: Result<OutboxRecord>) -> Self {
        Self { claim, attempts, content, age: None }
    }

    /// States how long the record has been due, by the same clock that has set its time. The relay
    /// deducts that from the message's expiration. Without it, the expiration counts from the publish.
    #[must_use]
    pub fn with_age(self, age: Duration) -> Self {
        Self { age: Some((age, Instant::now())), ..self }
    }

    /// How long the record has been due by now, or zero if its store does not tell.
    pub(crate) fn age(&self) -> Duration {
        self.age.map_or(Duration::ZERO, |(age, at)| age.saturating_add(at.elapsed()))
    }

    /// The record's id and fencing token.
    #[must_use]
    pub fn claim(&self) -> &RecordClaim {
        &self.claim
    }

    /// The number of previous failed attempts.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Returns the record.
    ///
    /// # Errors
    /// [`ErrorKind::Decode`](crate::ErrorKind::Decode) if the row is malformed.
    pub fn content(&self) -> Result<&OutboxRecord, &Error> {
        self.content.as_ref()
    }

    pub(crate) fn into_parts(self) -> (RecordClaim, u32, Result<OutboxRecord>) {
        (self.claim, self.attempts, self.content)
    }
}

/// A failed publish that counts towards the record's attempts.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FailedRecord {
    /// The record's id and fencing token.
    pub claim: RecordClaim,
    /// The error message. Stores keep at most 1,000 characters.
    pub reason: String,
    /// The delay before the next attempt.
    pub retry_after: Duration,
}

impl FailedRecord {
    /// Creates a failure. A zero `retry_after` allows an immediate retry.
    #[must_use]
    pub fn new(claim: RecordClaim, reason: String, retry_after: Duration) -> Self {
        Self { claim, reason, retry_after }
    }
}
