//! Holding deliveries during a store outage, and reporting it in the consumer's state.
//!
//! An outage is no fault of the message, so it must not use up attempts and end in dead letters. The delivery
//! keeps calling the store instead.
//!
//! The consumer is `Waiting` meanwhile, and tries a database that is down at least every 5 seconds. It
//! also waits for a store that refuses logins, or lacks a grant or a table. A start fails at once for
//! those causes, except that a consumer which lacks only the grant on its inbox does start, and is
//! degraded by its first message.

use std::{future::pending, sync::atomic::Ordering, time::Duration};

use tokio::time::sleep;

use super::{
    context::HandlerContext, counters::count, job::Job, state::ConsumerState, verdict::Verdict,
};
use crate::{
    error::{Error, Result},
    runtime::Backoff,
};

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// How long an ordered consumer waits for a store before it leaves its queue to another replica.
pub(crate) const HAND_OVER_AFTER: Duration = Duration::from_secs(10);

/// Calls the store until it succeeds, the consumer closes or the broker takes the delivery back.
pub(super) fn wait_for_store<T, F: Future<Output = Result<T>>>(
    job: &Job<'_>,
    call: impl Fn() -> F,
) -> impl Future<Output = Result<T, Verdict>> {
    wait_out(job, Outage::new(job.cx), call)
}

/// Like [`wait_for_store`], for an outage that the caller may have reported already.
pub(super) async fn wait_out<T, F: Future<Output = Result<T>>>(
    job: &Job<'_>,
    outage: Outage<'_>,
    call: impl Fn() -> F,
) -> Result<T, Verdict> {
    tokio::select! {
        biased;
        result = retry(job, outage, call) => result,
        // It runs beside the calls, because one call to an unreachable store can take 30 seconds.
        () = hand_over(job) => Err(Verdict::Interrupted),
    }
}

/// A message that is retried in place holds up others, which another replica may be able to handle.
/// Resolves once the consumer has left its queue.
async fn hand_over(job: &Job<'_>) {
    if !job.cx.handling.retries_in_place {
        return pending().await;
    }
    sleep(HAND_OVER_AFTER).await;
    job.source.hand_over().await;
    job.cx.interrupted().await;
}

async fn retry<T, F: Future<Output = Result<T>>>(
    job: &Job<'_>,
    mut outage: Outage<'_>,
    call: impl Fn() -> F,
) -> Result<T, Verdict> {
    loop {
        let error = match call().await {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        tokio::select! {
            () = job.cx.interrupted() => return Err(Verdict::Interrupted),
            () = outage.pause(&error) => job.source.is_open().ok_or(Verdict::Interrupted)?,
        }
    }
}

impl HandlerContext {
    /// Reports that the consumer is subscribed. An outage stays reported while deliveries wait.
    pub(crate) fn set_receiving(&self) {
        self.state.send_if_modified(|state| match state {
            ConsumerState::Waiting { .. } if self.store_waiters.load(Ordering::Relaxed) > 0 => {
                false
            }
            _ => std::mem::replace(state, ConsumerState::Receiving) != *state,
        });
    }
}

/// Counts a delivery as waiting for the store, from its first failure until dropped.
pub(crate) struct Outage<'a> {
    cx: &'a HandlerContext,
    backoff: Backoff,
    is_waiting: bool,
}

impl<'a> Outage<'a> {
    pub(crate) fn new(cx: &'a HandlerContext) -> Self {
        Self { cx, backoff: Backoff::new(MIN_BACKOFF, MAX_BACKOFF), is_waiting: false }
    }

    /// Reports `error` at once, because a silent store makes each further call last for minutes.
    pub(super) fn after(cx: &'a HandlerContext, error: &Error) -> Self {
        let mut outage = Self::new(cx);
        outage.report(error);
        outage
    }

    /// Reports a failure and backs off.
    pub(crate) async fn pause(&mut self, error: &Error) {
        self.report(error);
        self.backoff.pause().await;
    }

    fn report(&mut self, error: &Error) {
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
