//! A worker's wait for the rate limit.
//!
//! An expired message takes no start. Under overload the oldest messages are always expired, so they would
//! otherwise use up the whole rate.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    dispatch::{SpawnWorker, Task},
    shared::Shared,
};
use crate::{
    handler::Outage,
    rate_limit::{RateLimit, WaitOutcome},
};

/// How often a limit is read while its next start is too late, because an operator may end a pause.
const RECHECK: Duration = Duration::from_secs(10);

impl Shared {
    /// Takes a task once it may start. Without one, the worker's slot is free.
    pub(super) async fn take_at_rate(&self, limit: &RateLimit) -> Option<(Task, SpawnWorker)> {
        while !self.dispatcher.retire_if_idle() {
            let expired = self.dispatcher.take_expired(|task| self.time_left(task).is_zero());
            if expired.is_some() {
                return expired;
            }
            if self.wait_for_start(limit, 1).await {
                return self.dispatcher.take();
            }
        }
        None
    }

    fn time_left(&self, task: &Task) -> Duration {
        self.read(task.delivery.clone()).time_left()
    }

    /// The time until the next task expires.
    pub(super) fn next_time_left(&self) -> Duration {
        self.dispatcher.peek(|task| self.time_left(task)).unwrap_or(Duration::MAX)
    }

    /// Waits until `messages` may start, through any outage of the limit's store. Returns `false` without
    /// a start once the dispatcher is empty or stopped, or its next task has expired.
    pub(super) async fn wait_for_start(&self, limit: &RateLimit, messages: u32) -> bool {
        let has_work = || self.dispatcher.ready_len() > 0;
        let admitted = async {
            let mut outage = None;
            while let left = self.next_time_left()
                && !left.is_zero()
            {
                // A long wait for the start would keep an outage reported after its end.
                let max_wait = if outage.is_some() { Duration::ZERO } else { left };
                match limit.admit(messages, max_wait, has_work).await {
                    Ok(WaitOutcome::Started) => return true,
                    Ok(WaitOutcome::Unwanted) => break,
                    Ok(WaitOutcome::Late(_)) if outage.is_some() => outage = None,
                    Ok(WaitOutcome::Late(wait)) => {
                        sleep(wait.min(self.next_time_left()).min(RECHECK)).await;
                    }
                    Err(error) => {
                        outage.get_or_insert_with(|| Outage::new(&self.cx)).pause(&error).await;
                    }
                }
            }
            false
        };
        let abandoned = async {
            self.cx.interrupted().await;
            // An interruption empties the dispatcher, but a failed batch may have refilled it since.
            if has_work() {
                self.cx.lifecycle.closing.cancelled().await;
                self.dispatcher.stop();
            }
        };
        tokio::select! {
            biased;
            has_start = admitted => has_start,
            () = abandoned => false,
        }
    }
}
