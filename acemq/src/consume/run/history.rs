//! A consumer's recent outcomes and timed-out deliveries.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    time::Duration,
};

use tokio::time::Instant;

use crate::{handler::Received, interceptor::Settlement, runtime::Condition, util::sync::Mutex};

/// The consumer is degraded if `FAILING` of its last `RECENT` messages were dead-lettered or parked.
const RECENT: u32 = 20;
const FAILING: u32 = 18;
/// Without further dead letters or mismatches, that lasts this long. It exceeds the longest retry
/// delay of a subscription.
const FAILING_FOR: Duration = Duration::from_secs(300);

/// The most recent final outcomes.
#[derive(Default)]
pub(super) struct Outcomes {
    /// One bit each, set for a dead-lettered or parked message.
    bits: AtomicU32,
    last_failure: Mutex<Option<Instant>>,
    /// When and why a message of an unknown type or shape last failed.
    last_mismatch: Mutex<Option<(Instant, String)>>,
}

impl Outcomes {
    pub(super) fn record(&self, settlement: Settlement) {
        let bit = match settlement {
            Settlement::Acknowledged if self.bits.load(Ordering::Relaxed) != 0 => 0,
            Settlement::Rejected | Settlement::DeadLettered | Settlement::Parked => {
                *self.last_failure.lock() = Some(Instant::now());
                1
            }
            _ => return,
        };
        let push = |bits: u32| Some((bits << 1 | bit) & ((1 << RECENT) - 1));
        let _ = self.bits.try_update(Ordering::Relaxed, Ordering::Relaxed, push);
    }

    pub(super) fn record_mismatch(&self, reason: &str) {
        *self.last_mismatch.lock() = Some((Instant::now(), reason.to_owned()));
    }

    pub(super) fn condition(&self) -> Option<Condition> {
        if let Some((at, reason)) = &*self.last_mismatch.lock()
            && at.elapsed() < FAILING_FOR
        {
            return Some(Condition::Degraded(reason.clone()));
        }
        let failed = self.bits.load(Ordering::Relaxed).count_ones();
        let is_recent = self.last_failure.lock().is_some_and(|at| at.elapsed() < FAILING_FOR);
        (failed >= FAILING && is_recent).then(|| {
            Condition::Degraded(format!(
                "{failed} of the last {RECENT} messages were dead-lettered or parked"
            ))
        })
    }
}

/// Messages whose handler outlasted the broker's consumer timeout. The broker has taken them back, so
/// their failure cannot be settled, and they would run for ever. It is settled with their redelivery.
#[derive(Default)]
pub(crate) struct TimedOut {
    entries: Mutex<VecDeque<(u64, u32)>>,
    has_occurred: AtomicBool,
}

impl TimedOut {
    /// Messages that are redelivered to another consumer stay here, so old entries are evicted.
    const CAPACITY: usize = 1_000;

    pub(super) fn insert(&self, received: &Received, attempts: u32) {
        let entry = (fingerprint(received), attempts);
        let mut entries = self.entries.lock();
        entries.truncate(Self::CAPACITY - 1);
        entries.push_front(entry);
        self.note();
    }

    /// Records a timeout without blaming a message.
    pub(super) fn note(&self) {
        self.has_occurred.store(true, Ordering::Relaxed);
    }

    /// Whether this delivery may have caused a timeout, so that it must not join a batch.
    pub(super) fn may_include(&self, received: &Received) -> bool {
        received.redelivered && self.has_occurred.load(Ordering::Relaxed)
    }

    /// Whether this is the redelivery of such a message.
    pub(crate) fn includes(&self, received: &Received) -> bool {
        self.may_include(received) && {
            let wanted = fingerprint(received);
            self.entries.lock().iter().any(|(fingerprint, _)| *fingerprint == wanted)
        }
    }

    /// The number of in-place attempts, if this is the redelivery of such a message.
    pub(crate) fn take(&self, received: &Received) -> Option<u32> {
        if !received.redelivered || self.entries.lock().is_empty() {
            return None;
        }
        let wanted = fingerprint(received);
        let mut entries = self.entries.lock();
        let index = entries.iter().position(|(fingerprint, _)| *fingerprint == wanted)?;
        entries.remove(index).map(|(_, attempts)| attempts)
    }
}

/// The envelope's id does not identify a message that was published without one.
fn fingerprint(received: &Received) -> u64 {
    let mut hasher = DefaultHasher::new();
    (received.properties.message_id.as_deref(), &*received.routing_key, &received.body)
        .hash(&mut hasher);
    hasher.finish()
}
