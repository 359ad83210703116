//! The circuit breaker.
//!
//! During an outage every message fails, and a backlog would use up its attempts and be dead-lettered. After
//! enough failures in a row the circuit opens: the consumer unsubscribes, and the failures use no attempt.
//! After the cooldown it is half-open: the consumer takes one message at a time, and a success closes it.

use std::{
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout_at},
};

use crate::{
    consume::run::DesiredState,
    handler::ConsumerState,
    runtime::Condition,
    util::{BoxFuture, clock::CENTURY},
};

/// The breaker of a consumer, shared by the members of a group.
#[derive(Debug)]
pub(crate) struct Breaker {
    threshold: u16,
    cooldown: Duration,
    /// Consecutive transient failures.
    failures: AtomicU16,
    succeeded: Notify,
    /// `None` while the circuit is closed.
    trip: watch::Sender<Option<Trip>>,
}

#[derive(Clone, Debug)]
struct Trip {
    reason: String,
    /// From this time on the circuit is half-open.
    probe_at: Instant,
}

impl Trip {
    fn is_open(&self) -> bool {
        Instant::now() < self.probe_at
    }

    fn state(&self) -> ConsumerState {
        ConsumerState::CircuitOpen { reason: self.reason.clone() }
    }
}

impl Breaker {
    pub(crate) fn new(threshold: u16, cooldown: Duration) -> Self {
        let (failures, succeeded, trip) = Default::default();
        Self { threshold, cooldown: cooldown.min(CENTURY), failures, succeeded, trip }
    }

    pub(super) fn is_open(&self) -> bool {
        self.trip.borrow().as_ref().is_some_and(Trip::is_open)
    }

    /// Suspends the consumer or lowers its prefetch. The future resolves when the circuit changes.
    pub(super) fn restrict(&self, desired: &mut DesiredState) -> BoxFuture<'static, ()> {
        let mut trips = self.trip.subscribe();
        let trip = trips.borrow_and_update().clone();
        if trip.is_some() {
            desired.prefetch = 1;
        }
        let changed = async move { drop(trips.changed().await) };
        let Some(trip) = trip.filter(Trip::is_open) else { return Box::pin(changed) };
        desired.suspended.get_or_insert_with(|| trip.state());
        Box::pin(async move { drop(timeout_at(trip.probe_at, changed).await) })
    }

    /// A half-open consumer is subscribed, but the outage is not over.
    pub(super) fn condition(&self) -> Option<Condition> {
        self.trip.borrow().as_ref().map(|trip| trip.state().condition())
    }

    pub(super) fn record_success(&self, queue: &str) {
        // While the circuit is open, a success is from a handler that started earlier, and proves nothing.
        if self.failures.load(Ordering::Relaxed) == 0 || self.is_open() {
            return;
        }
        self.failures.store(0, Ordering::Relaxed);
        if self.trip.send_if_modified(|trip| trip.take().is_some()) {
            tracing::info!(queue, "a probe succeeded; the circuit breaker is closed");
        }
        self.succeeded.notify_waiters();
    }

    /// Counts a transient failure. The future resolves to whether it belongs to an outage.
    ///
    /// Before the circuit opens that is unknown. For a message's last attempt, the future waits
    /// until another message succeeds, the circuit opens or the cooldown has passed.
    pub(super) fn record_failure(
        &self,
        queue: &str,
        reason: &str,
        is_last_attempt: bool,
    ) -> impl Future<Output = bool> + use<'_> {
        let succeeded = self.succeeded.notified();
        let increment = |count: u16| Some(count.saturating_add(1));
        let (Ok(before) | Err(before)) =
            self.failures.try_update(Ordering::Relaxed, Ordering::Relaxed, increment);
        let is_tripped = before.saturating_add(1) >= self.threshold;
        if is_tripped && !self.is_open() {
            let trip = Trip { reason: reason.to_owned(), probe_at: Instant::now() + self.cooldown };
            if self.trip.send_replace(Some(trip)).is_none() {
                tracing::warn!(
                    queue,
                    reason,
                    "the circuit breaker is open; probing every {:?}",
                    self.cooldown
                );
            }
        }
        let mut trips = self.trip.subscribe();
        async move {
            if is_tripped || !is_last_attempt {
                return is_tripped;
            }
            tokio::select! {
                biased;
                _ = trips.wait_for(Option::is_some) => true,
                () = succeeded => false,
                () = sleep(self.cooldown) => false,
            }
        }
    }
}
