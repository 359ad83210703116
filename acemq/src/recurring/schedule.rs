//! The times at which a message recurs.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::util::clock::CENTURY;

#[derive(Debug)]
pub(super) enum Recurrence {
    /// The multiples of this many seconds since the Unix epoch.
    Every(u64),
    #[cfg(feature = "cron")]
    Cron(Box<super::cron::Cron>),
}

impl Recurrence {
    pub(super) fn every(interval: Duration) -> Result<Self, String> {
        if interval.is_zero() || interval.subsec_nanos() != 0 || interval > CENTURY {
            return Err(format!(
                "its interval is {interval:?}; use whole seconds, from 1 second to 100 years"
            ));
        }
        Ok(Self::Every(interval.as_secs()))
    }

    /// The first occurrence strictly after `time`. It is always a whole second.
    pub(super) fn after(&self, time: SystemTime) -> Option<SystemTime> {
        let seconds = time.duration_since(UNIX_EPOCH).ok()?.as_secs();
        let next = match self {
            Self::Every(interval) => (seconds / interval + 1) * interval,
            #[cfg(feature = "cron")]
            Self::Cron(cron) => cron.after(seconds)?,
        };
        UNIX_EPOCH.checked_add(Duration::from_secs(next))
    }
}
