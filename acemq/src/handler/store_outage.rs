//! Holding deliveries during a store outage, and reporting it in the consumer's state.

use std::{sync::atomic::Ordering, time::Duration};

use super::{
    context::HandlerContext, counters::count, job::Job, state::ConsumerState, verdict::Verdict,
};
use crate::{
    error::{Error, Result},
    runtime::Backoff,
};

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Calls the store until it succeeds, the consumer closes or the broker takes the delivery back.
pub(super) async fn wait_for_store<T, F: Future<Output = Result<T>>>(
    job: &Job<'_>,
    call: impl Fn() -> F,
) -> Result<T, Verdict> {
    let mut outage = Outage::new(job.cx);
    loop {
        let error = match call().await {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        tokio::select! {
            () = job.cx.interrupted() => return Err(Verdict::Returned),
            () = outage.pause(&error) => {}
        }
        if !job.source.is_open() {
            return Err(Verdict::Returned);
        }
    }
}

/// Counts a delivery as waiting for the store, from its first failure until dropped.
pub(super) struct Outage<'a> {
    cx: &'a HandlerContext,
    backoff: Backoff,
    is_waiting: bool,
}

impl<'a> Outage<'a> {
    pub(super) fn new(cx: &'a HandlerContext) -> Self {
        Self { cx, backoff: Backoff::new(MIN_BACKOFF, MAX_BACKOFF), is_waiting: false }
    }

    /// Reports a failure and backs off.
    pub(super) async fn pause(&mut self, error: &Error) {
        let cx = self.cx;
        let is_first = !std::mem::replace(&mut self.is_waiting, true);
        if is_first {
            cx.meter.waits_for_store();
        }
        let began = cx.state.send_if_modified(|state| {
            // Counted under the state's lock, so that the last waiter knows that it is the last.
            if is_first {
                count(&cx.counters.waiting_for_store);
                count(&cx.store_waiters);
            }
            let began = *state == ConsumerState::Receiving;
            if began {
                *state = ConsumerState::Waiting { reason: error.to_string() };
            }
            began
        });
        if began {
            tracing::warn!(queue = %cx.queue, %error, "the store is failing; holding messages and retrying");
        } else {
            tracing::debug!(queue = %cx.queue, %error, "the store is still failing");
        }
        self.backoff.pause().await;
    }
}

impl Drop for Outage<'_> {
    fn drop(&mut self) {
        if !self.is_waiting {
            return;
        }
        let cx = self.cx;
        cx.meter.store_wait_ended();
        let ended = cx.state.send_if_modified(|state| {
            cx.counters.waiting_for_store.fetch_sub(1, Ordering::Relaxed);
            let is_last = cx.store_waiters.fetch_sub(1, Ordering::Relaxed) == 1;
            let ended = is_last && matches!(state, ConsumerState::Waiting { .. });
            if ended {
                *state = ConsumerState::Receiving;
            }
            ended
        });
        if ended {
            tracing::info!(queue = %cx.queue, "messages are no longer waiting for the store");
        }
    }
}
