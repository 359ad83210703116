//! Waiting for a start.
//!
//! A caller reserves its start only once that is within the [`HORIZON`]. Until then it has reserved
//! nothing, so it sees a later pause, uses none of the rate if it is dropped, and cannot start together
//! with others after an outage.
//!
//! The callers of one process queue up, and only the first asks the store. The replicas' first callers
//! compete for each start. They ask at random moments, so the one nearest to the database has no
//! advantage.

use std::time::Duration;

use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout_at},
};

use super::schedule::Schedule;
use crate::{error::Result, telemetry::RateLimitMeter, util::clock::CENTURY};

/// How far ahead a start is reserved. It covers the round trips to the store, which would otherwise
/// add to every interval.
const HORIZON: Duration = Duration::from_millis(50);

/// A waiting caller reads the limit this often, because an operator may end a pause by deleting its row.
const MAX_SLEEP: Duration = Duration::from_secs(10);

/// How a wait for a start has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitOutcome {
    /// The caller starts now.
    Started,
    /// The next start is this far away, which is after the caller's deadline.
    Late(Duration),
    /// The caller has nothing to start any more.
    Unwanted,
}

/// The state that the clones of a limit share.
pub(super) struct Pacer {
    pub(super) schedule: Schedule,
    /// Its one permit is the turn to reserve.
    queue: Semaphore,
    meter: RateLimitMeter,
}

impl Pacer {
    pub(super) fn new(schedule: Schedule) -> Self {
        Self { meter: RateLimitMeter::of(schedule.name()), schedule, queue: Semaphore::new(1) }
    }

    /// Waits up to `max_wait` for a start, after which the next is `interval` later. Asks `is_wanted`
    /// just before it reserves.
    pub(super) async fn admit(
        &self,
        interval: Duration,
        max_wait: Duration,
        is_wanted: impl Fn() -> bool,
    ) -> Result<WaitOutcome> {
        let _waiting = self.meter.waiting();
        let deadline = Instant::now() + max_wait.min(CENTURY);
        let time_left = || deadline.saturating_duration_since(Instant::now());
        // A caller whose time runs out in the queue still asks the store, to learn the wait.
        let turn = timeout_at(deadline, self.queue.acquire()).await;
        let mut is_near = true;
        let wait = loop {
            if !is_wanted() {
                return Ok(WaitOutcome::Unwanted);
            }
            if is_near {
                let within = HORIZON.min(time_left());
                if let Some(wait) = self.schedule.reserve_start(interval, within).await? {
                    break wait;
                }
            }
            let wait = self.schedule.next_start_in().await?;
            if wait > time_left() {
                return Ok(WaitOutcome::Late(wait));
            }
            is_near = wait <= HORIZON;
            if !is_near {
                let lead = HORIZON.mul_f64(0.5 + fastrand::f64() / 2.0);
                sleep((wait - lead).min(MAX_SLEEP)).await;
            }
        };
        drop(turn);
        if !wait.is_zero() {
            sleep(wait).await;
        }
        Ok(WaitOutcome::Started)
    }

    /// Allows no start for `duration`. Returns once the starts that were reserved before have passed.
    pub(super) async fn pause(&self, duration: Duration) -> Result<()> {
        self.schedule.delay_start(duration.min(CENTURY)).await?;
        sleep(HORIZON.min(duration)).await;
        Ok(())
    }
}
