//! The circuit breaker.

use std::{
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};

use crate::util::clock::CENTURY;

/// The breaker of a consumer, shared by the members of a group.
#[derive(Debug)]
pub(super) struct Breaker {
    pub(super) threshold: u16,
    pub(super) cooldown: Duration,
    /// Consecutive transient failures.
    failures: AtomicU16,
    succeeded: Notify,
    /// `None` while the circuit is closed.
    pub(super) trip: watch::Sender<Option<Trip>>,
}

#[derive(Clone, Debug)]
pub(super) struct Trip {
    pub(super) reason: String,
    /// From this time on the circuit is half-open.
    pub(super) probe_at: Instant,
}

impl Trip {
    pub(super) fn is_open(&self) -> bool {
        Instant::now() < self.probe_at
    }
}

impl Breaker {
    pub(super) fn new(threshold: u16, cooldown: Duration) -> Self {
        let (failures, succeeded, trip) = Default::default();
        Self { threshold, cooldown: cooldown.min(CENTURY), failures, succeeded, trip }
    }

    pub(super) fn is_open(&self) -> bool {
        self.trip.borrow().as_ref().is_some_and(Trip::is_open)
    }

    pub(super) fn record_success(&self, queue: &str) {
        // A handler that started before the circuit opened is no probe.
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
