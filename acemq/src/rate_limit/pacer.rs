//! Waiting for a start.
//!
//! A caller reserves its start only once that is within the [`HORIZON`]. Until then it has reserved
//! nothing, so it sees a later pause, uses none of the rate if it is dropped, and cannot start together
//! with others after an outage.
//!
//! The callers of one process queue up, and only the first asks the store. It also reserves the starts of
//! those behind it, or the store's round trip would bound the rate. The replicas' first callers compete
//! for each reservation. They ask at random moments, so the one nearest to the database has no advantage.

use std::{mem, time::Duration};

use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::{schedule::Schedule, waiters::Waiters};
use crate::{error::Result, telemetry::RateLimitMeter, util::clock::CENTURY};

/// How far ahead a start is reserved. It covers the round trips to the store, which would otherwise
/// add to every interval.
const HORIZON: Duration = Duration::from_millis(50);

/// A waiting caller reads the limit this often, because an operator may end a pause.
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
    waiters: Waiters,
    /// The starts that are reserved together are less than this far apart.
    group_span: Duration,
    meter: RateLimitMeter,
}

impl Pacer {
    pub(super) fn new(schedule: Schedule) -> Self {
        Self {
            queue: Semaphore::new(1),
            waiters: Waiters::default(),
            // A local limit has no round trip to save.
            group_span: if schedule.name().is_some() { HORIZON } else { Duration::ZERO },
            meter: RateLimitMeter::of(schedule.name()),
            schedule,
        }
    }

    /// Waits up to `max_wait` for a start, after which the next is `interval` later. Asks `is_wanted`
    /// just before it reserves, unless an earlier caller has reserved for it.
    pub(super) async fn admit(
        &self,
        interval: Duration,
        max_wait: Duration,
        is_wanted: impl Fn() -> bool,
    ) -> Result<WaitOutcome> {
        let _waiting = self.meter.waiting();
        let deadline = Instant::now() + max_wait.min(CENTURY);
        let time_left = || deadline.saturating_duration_since(Instant::now());
        let (ticket, mut granted) = self.waiters.join(interval, deadline);
        let (turn, start) = tokio::select! {
            biased;
            turn = timeout_at(deadline, self.queue.acquire()) => (turn.ok(), granted.try_recv().ok()),
            Ok(start) = &mut granted => (None, Some(start)),
        };
        drop(ticket);
        if let Some(start) = start {
            drop(turn);
            sleep_until(start).await;
            return Ok(WaitOutcome::Started);
        }
        // A caller whose time has run out in the queue still asks the store, to learn the wait. It
        // reads first, because even a refused reservation locks the limit's row.
        let mut is_near = turn.is_some();
        let span = if turn.is_some() { self.group_span } else { Duration::ZERO };
        let mut is_logged = false;
        let wait = loop {
            if !is_wanted() {
                return Ok(WaitOutcome::Unwanted);
            }
            if is_near {
                let within = HORIZON.min(time_left());
                let group = self.waiters.group(interval, Instant::now() + within, span);
                if let Some(wait) = self.schedule.reserve_start(group.interval, within).await? {
                    self.waiters.grant(group, Instant::now() + wait);
                    break wait;
                }
            }
            let wait = self.schedule.next_start_in().await?;
            if wait > time_left() {
                return Ok(WaitOutcome::Late(wait));
            }
            // The pause may be another replica's, or older than this process.
            if wait > interval + MAX_SLEEP && !mem::replace(&mut is_logged, true) {
                tracing::info!(limit = self.schedule.name(), ?wait, "waiting for a rate limit");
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
        sleep((HORIZON + self.group_span).min(duration)).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
