//! Scheduler metrics.

use std::time::Duration;

use metrics::{Key, Label};

use super::{
    names::{SCHEDULE_LAG, SCHEDULE_TOTAL},
    recorder::{count, observe},
};

/// The outcome of one scheduler operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScheduleOutcome {
    Scheduled,
    Delivered,
    Hopped,
    Undelivered,
}

impl ScheduleOutcome {
    const ALL: [(Self, &'static str); 4] = [
        (Self::Scheduled, "scheduled"),
        (Self::Delivered, "delivered"),
        (Self::Hopped, "hopped"),
        (Self::Undelivered, "undelivered"),
    ];
}

/// Shared by all schedulers of the process.
#[derive(Debug)]
pub(crate) struct ScheduleMeter {
    totals: [Key; 4],
    lag: Key,
}

impl ScheduleMeter {
    pub(crate) fn new() -> Self {
        let total = |(_, outcome)| {
            Key::from_parts(SCHEDULE_TOTAL, vec![Label::from_static_parts("outcome", outcome)])
        };
        Self { totals: ScheduleOutcome::ALL.map(total), lag: Key::from_name(SCHEDULE_LAG) }
    }

    pub(crate) fn record(&self, outcome: ScheduleOutcome) {
        count(&self.totals[outcome as usize]);
    }

    /// Records the time from due to delivered.
    pub(crate) fn late(&self, lag: Duration) {
        observe(&self.lag, lag.as_secs_f64());
    }
}
