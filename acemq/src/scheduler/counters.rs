//! Scheduler counters.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::telemetry::{ScheduleMeter, ScheduleOutcome};

/// A snapshot from [`Scheduler::counters`](super::Scheduler::counters).
///
/// Any scheduler can forward any message, so one scheduler's scheduled and delivered counts need
/// not match.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchedulerCounters {
    /// Messages scheduled here and confirmed by the broker.
    pub scheduled: u64,
    /// Due messages delivered by this scheduler.
    pub delivered: u64,
    /// Transfers to another delay queue.
    pub hops: u64,
    /// Failed deliveries of due messages, which are retried every ten seconds.
    pub undelivered: u64,
    /// Malformed messages dead-lettered to `acemq.schedule.due.dlq`.
    pub rejected: u64,
}

/// Feeds both the public counters and the metrics.
#[derive(Debug)]
pub(super) struct Counters {
    scheduled: AtomicU64,
    delivered: AtomicU64,
    hops: AtomicU64,
    undelivered: AtomicU64,
    meter: ScheduleMeter,
}

impl Counters {
    pub(super) fn new() -> Self {
        Self {
            scheduled: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
            hops: AtomicU64::new(0),
            undelivered: AtomicU64::new(0),
            meter: ScheduleMeter::new(),
        }
    }

    pub(super) fn read(&self) -> SchedulerCounters {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        SchedulerCounters {
            scheduled: read(&self.scheduled),
            delivered: read(&self.delivered),
            hops: read(&self.hops),
            undelivered: read(&self.undelivered),
            rejected: 0,
        }
    }

    pub(super) fn scheduled(&self) {
        self.count(&self.scheduled, ScheduleOutcome::Scheduled);
    }

    /// `late` is the time since the message was due.
    pub(super) fn delivered(&self, late: Duration) {
        self.count(&self.delivered, ScheduleOutcome::Delivered);
        self.meter.late(late);
    }

    pub(super) fn hopped(&self) {
        self.count(&self.hops, ScheduleOutcome::Hopped);
    }

    pub(super) fn undelivered(&self) {
        self.count(&self.undelivered, ScheduleOutcome::Undelivered);
    }

    fn count(&self, counter: &AtomicU64, outcome: ScheduleOutcome) {
        counter.fetch_add(1, Ordering::Relaxed);
        self.meter.record(outcome);
    }
}
