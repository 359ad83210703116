//! Claim parameters.

use std::time::Duration;

use super::RelayOrder;

/// The parameters of [`OutboxStore::claim`](crate::OutboxStore::claim).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClaimRequest {
    /// The maximum number of records.
    pub records: usize,
    /// The maximum total of stored body bytes. A larger record is claimed alone.
    pub bytes: u64,
    /// The lease duration.
    pub lease: Duration,
    /// The order that the claim must preserve.
    pub order: RelayOrder,
}

impl ClaimRequest {
    /// Creates a request with relaxed order and no size limit.
    #[must_use]
    pub fn new(records: usize, lease: Duration) -> Self {
        Self { records, bytes: u64::MAX, lease, order: RelayOrder::Relaxed }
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
}
