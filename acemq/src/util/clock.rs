//! The library's clocks.
//!
//! Both advance with tokio's clock. Pausing that therefore moves ages, due times and in-memory
//! leases together with every wait (promise BX-10).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// Caps a user's duration: effectively unlimited, but safe to add to a time, unlike `Duration::MAX`.
pub(crate) const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// Clocks cannot be read at the same instant, so a smaller difference does not count as a step.
const MIN_STEP: Duration = Duration::from_secs(1);

/// A clock for in-memory leases, which ignores changes to the system clock after its start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SteadyClock {
    wall: SystemTime,
    started: Instant,
}

impl SteadyClock {
    pub(crate) fn start() -> Self {
        Self { wall: SystemTime::now(), started: Instant::now() }
    }

    pub(crate) fn now(&self) -> SystemTime {
        self.wall + self.started.elapsed()
    }
}

/// A wall clock that follows the system clock through adjustments and suspends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    steady: SteadyClock,
    /// The OS monotonic clock, which tests cannot pause, just before and just after its start.
    before_start: std::time::Instant,
    after_start: std::time::Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        let before_start = std::time::Instant::now();
        Self { steady: SteadyClock::start(), before_start, after_start: std::time::Instant::now() }
    }

    /// Returns the [time of day](Self::time_of_day) to within [`MIN_STEP`], with fewer readings.
    pub(crate) fn now(&self) -> SystemTime {
        let steady = self.steady.now();
        let unstepped = steady - MIN_STEP..steady + MIN_STEP;
        // The usual case, with neither a step nor a pause, needs no further readings.
        if unstepped.contains(&SystemTime::now()) {
            return steady;
        }
        let time_of_day = self.time_of_day();
        if unstepped.contains(&time_of_day) { steady } else { time_of_day }
    }

    /// Returns the system time, offset by how far tokio's clock is from real time.
    pub(crate) fn time_of_day(&self) -> SystemTime {
        let at_least = self.after_start.elapsed();
        let system = SystemTime::now();
        let at_most = self.before_start.elapsed();
        // A thread can be preempted between two readings. Unless they prove a step, that must not show.
        if (self.steady.wall + at_least..=self.steady.wall + at_most).contains(&system) {
            return self.steady.now();
        }
        shifted(system, self.steady.started.elapsed(), at_most)
    }
}

/// Returns `time + ahead - behind`, or `time` on overflow.
fn shifted(time: SystemTime, ahead: Duration, behind: Duration) -> SystemTime {
    let shifted = if ahead >= behind {
        time.checked_add(ahead - behind)
    } else {
        time.checked_sub(behind - ahead)
    };
    shifted.unwrap_or(time)
}

/// Converts a time to epoch milliseconds, as used in headers.
pub(crate) fn epoch_millis(time: SystemTime) -> i64 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(since) => i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
        Err(before) => i64::try_from(before.duration().as_millis()).map_or(i64::MIN, |ms| -ms),
    }
}

/// Converts epoch milliseconds, which may be negative. Returns `None` if out of range.
pub(crate) fn from_epoch_millis(millis: i64) -> Option<SystemTime> {
    let distance = Duration::from_millis(millis.unsigned_abs());
    if millis < 0 { UNIX_EPOCH.checked_sub(distance) } else { UNIX_EPOCH.checked_add(distance) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn paused_clock_advances_wall_time() {
        let clock = Clock::start();
        let before = clock.now();
        tokio::time::advance(Duration::from_secs(86_400)).await;
        assert_eq!(clock.now().duration_since(before).unwrap(), Duration::from_secs(86_400));
        assert_eq!(clock.time_of_day(), clock.now());
    }

    #[tokio::test(start_paused = true)]
    async fn time_of_day_follows_system_and_paused_clock() {
        const MOMENT: Duration = Duration::from_secs(5);
        let hour = Duration::from_secs(3_600);
        let mut clock = Clock::start();
        // Simulates a forward step of the system clock.
        clock.steady.wall -= 100 * hour;
        let off = |expected: SystemTime| {
            let now = clock.time_of_day();
            let early = now.duration_since(expected);
            let late = expected.duration_since(now);
            early.or(late).unwrap()
        };
        assert!(off(SystemTime::now()) < MOMENT);
        tokio::time::advance(hour).await;
        assert!(off(SystemTime::now() + hour) < MOMENT);
    }

    #[test]
    fn stopped_clock_holds_back_time_of_day() {
        let second = Duration::from_secs(1);
        assert_eq!(shifted(UNIX_EPOCH, 3 * second, second), UNIX_EPOCH + 2 * second);
        assert_eq!(shifted(UNIX_EPOCH + second, second, 2 * second), UNIX_EPOCH);
    }

    #[test]
    fn epoch_millis_round_trip_on_both_sides_of_the_epoch() {
        for millis in [0, 1, -1, 1_767_323_045_678, -86_400_000] {
            assert_eq!(epoch_millis(from_epoch_millis(millis).unwrap()), millis);
        }
    }
}
