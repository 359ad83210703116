//! Consumer counters.

use std::{
    iter::Sum,
    sync::atomic::{AtomicU64, Ordering},
};

use crate::interceptor::Settlement;

/// A snapshot from [`Consumer::counters`](crate::Consumer::counters) or
/// [`ConsumerGroup::counters`](crate::consume::ConsumerGroup::counters).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerCounters {
    /// Deliveries acknowledged after their handler, duplicates included.
    pub acknowledged: u64,
    /// Duplicates acknowledged without running the handler.
    pub duplicates: u64,
    /// Retries, including in-place retries.
    pub retried: u64,
    /// Times a handler returned [`snooze`](crate::snooze).
    pub snoozed: u64,
    /// Messages dead-lettered because the handler rejected them or their ordering key was invalid.
    /// With `reject_failures`, also those that would have been parked.
    pub rejected: u64,
    /// Messages dead-lettered after reaching the attempt or age limit.
    pub dead_lettered: u64,
    /// Messages parked.
    pub parked: u64,
    /// Times a message was deferred because it was in progress elsewhere, or because its
    /// transaction kept conflicting with others.
    pub in_progress: u64,
    /// Deliveries requeued or lost with their channel. For an ordered consumer, also the times a
    /// message was held because publishing its result failed.
    pub returned: u64,
    /// Times a key or partition halted after a failure.
    pub halted: u64,
    /// Failed publishes to a dead-letter, parking or delay queue. The originals were requeued.
    pub copies_failed: u64,
    /// Times the consumer lost its channel or connection and had to resubscribe.
    pub losses: u64,
    /// Deliveries whose attempt is running. Those that wait in the prefetch do not count.
    pub in_flight: u64,
    /// In-flight deliveries waiting for an unavailable store or schema registry.
    pub waiting_for_store: u64,
}

impl Sum for ConsumerCounters {
    fn sum<I: Iterator<Item = Self>>(counters: I) -> Self {
        counters.fold(Self::default(), |sum, one| Self {
            acknowledged: sum.acknowledged + one.acknowledged,
            duplicates: sum.duplicates + one.duplicates,
            retried: sum.retried + one.retried,
            snoozed: sum.snoozed + one.snoozed,
            rejected: sum.rejected + one.rejected,
            dead_lettered: sum.dead_lettered + one.dead_lettered,
            parked: sum.parked + one.parked,
            in_progress: sum.in_progress + one.in_progress,
            returned: sum.returned + one.returned,
            halted: sum.halted + one.halted,
            copies_failed: sum.copies_failed + one.copies_failed,
            losses: sum.losses + one.losses,
            in_flight: sum.in_flight + one.in_flight,
            waiting_for_store: sum.waiting_for_store + one.waiting_for_store,
        })
    }
}

/// Shared by the members of a group.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// One for each kind of settlement.
    settled: [AtomicU64; Settlement::Halted as usize + 1],
    pub(crate) duplicates: AtomicU64,
    pub(crate) copies_failed: AtomicU64,
    pub(crate) losses: AtomicU64,
    pub(super) in_flight: AtomicU64,
    pub(super) waiting_for_store: AtomicU64,
}

pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Counters {
    pub(super) fn settled(&self, settlement: Settlement) {
        count(&self.settled[settlement as usize]);
    }

    pub(crate) fn read(&self) -> ConsumerCounters {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let settled = |settlement: Settlement| read(&self.settled[settlement as usize]);
        ConsumerCounters {
            acknowledged: settled(Settlement::Acknowledged),
            duplicates: read(&self.duplicates),
            retried: settled(Settlement::Retried),
            snoozed: settled(Settlement::Snoozed),
            rejected: settled(Settlement::Rejected),
            dead_lettered: settled(Settlement::DeadLettered),
            parked: settled(Settlement::Parked),
            in_progress: settled(Settlement::InProgress),
            returned: settled(Settlement::Returned),
            halted: settled(Settlement::Halted),
            copies_failed: read(&self.copies_failed),
            losses: read(&self.losses),
            in_flight: read(&self.in_flight),
            waiting_for_store: read(&self.waiting_for_store),
        }
    }
}
