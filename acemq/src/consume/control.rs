//! The desired state of a running consumer.

use std::sync::Arc;

use tokio::{sync::watch, time::sleep_until};

use super::{breaker::Trip, halt::Halt, settings::Settings};
use crate::handler::{ConsumerState, Received};

#[derive(Clone, Debug)]
pub(super) struct DesiredState {
    pub(super) paused: bool,
    /// The failure that halted a partition.
    pub(super) halted: Option<Arc<Halt>>,
    /// Set while the queue is left to other replicas.
    pub(super) handover: Option<Arc<Handover>>,
    /// Why the circuit breaker is open.
    circuit_open: Option<String>,
    pub(super) prefetch: u16,
    version: u64,
}

/// Why the queue is left to other replicas. See [`super::handover`].
#[derive(Debug)]
pub(super) struct Handover {
    /// The message that waited. Its stores are probed.
    pub(super) received: Arc<Received>,
    pub(super) reason: String,
}

impl DesiredState {
    /// Whether the consumer must not receive messages.
    pub(super) const fn is_suspended(&self) -> bool {
        self.paused || self.halted.is_some() || self.handover.is_some() || self.is_circuit_open()
    }

    pub(super) const fn is_circuit_open(&self) -> bool {
        self.circuit_open.is_some()
    }

    /// The state of a suspended consumer.
    pub(super) fn state(&self) -> ConsumerState {
        match (&self.halted, &self.handover, self.circuit_open.clone()) {
            (Some(halt), ..) => halt.state(),
            _ if self.paused => ConsumerState::Paused,
            (_, Some(handover), _) => ConsumerState::Waiting { reason: handover.reason.clone() },
            (_, _, reason) => ConsumerState::CircuitOpen { reason: reason.unwrap_or_default() },
        }
    }
}

pub(super) struct Control {
    desired: watch::Sender<DesiredState>,
    /// The last version that the supervisor has applied.
    applied: watch::Sender<u64>,
}

impl Control {
    pub(super) fn new(prefetch: u16, paused: bool) -> Self {
        Self {
            desired: watch::Sender::new(DesiredState {
                paused,
                halted: None,
                handover: None,
                circuit_open: None,
                prefetch,
                version: 0,
            }),
            applied: watch::Sender::new(0),
        }
    }

    pub(super) fn desired(&self) -> DesiredState {
        self.desired.borrow().clone()
    }

    pub(super) fn watch<'a>(&self, settings: &'a Settings) -> Watcher<'a> {
        Watcher {
            settings,
            desired: self.desired.subscribe(),
            client_paused: settings.client.watch_paused(),
            trip: settings.breaker.as_ref().map(|breaker| breaker.trip.subscribe()),
            open: None,
        }
    }

    /// Changes the desired state and waits until the consumer has applied it or ended. Dropping the
    /// future does not undo the change.
    pub(super) async fn request(&self, change: impl FnOnce(&mut DesiredState)) {
        let mut version = 0;
        self.desired.send_modify(|desired| {
            change(desired);
            desired.version += 1;
            version = desired.version;
        });
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= version).await;
    }

    pub(super) fn halt(&self, halt: Arc<Halt>) {
        self.desired.send_modify(|desired| desired.halted = Some(halt));
    }

    /// Begins or ends a handover, and returns whether that is a change.
    pub(super) fn set_handover(&self, handover: Option<Handover>) -> bool {
        self.desired.send_if_modified(|desired| {
            let is_change = desired.handover.is_some() != handover.is_some();
            if is_change {
                desired.handover = handover.map(Arc::new);
            }
            is_change
        })
    }

    pub(super) fn applied(&self, desired: &DesiredState) {
        self.applied.send_modify(|applied| *applied = desired.version.max(*applied));
    }

    /// Releases all current and future requests.
    pub(super) fn ended(&self) {
        self.desired.send_modify(|desired| desired.halted = None);
        self.applied.send_replace(u64::MAX);
    }
}

/// Combines the consumer's own desired state with its client's pause, breaker and rate limit.
pub(super) struct Watcher<'a> {
    settings: &'a Settings,
    desired: watch::Receiver<DesiredState>,
    client_paused: watch::Receiver<bool>,
    trip: Option<watch::Receiver<Option<Trip>>>,
    /// The trip, if the circuit was open when last read.
    open: Option<Trip>,
}

impl Watcher<'_> {
    pub(super) fn current(&mut self) -> DesiredState {
        let mut desired = self.desired.borrow_and_update().clone();
        desired.paused |= *self.client_paused.borrow_and_update();
        let trip = self.trip.as_mut().and_then(|trip| trip.borrow_and_update().clone());
        desired.prefetch = if trip.is_some() { 1 } else { self.settings.capped(desired.prefetch) };
        self.open = trip.filter(Trip::is_open);
        desired.circuit_open = self.open.as_ref().map(|trip| trip.reason.clone());
        desired
    }

    /// Waits until [`current`](Self::current) may return something else.
    pub(super) async fn changed(&mut self) {
        let tripped = async { self.trip.as_mut()?.changed().await.ok() };
        let half_open = async {
            sleep_until(self.open.as_ref()?.probe_at).await;
            Some(())
        };
        tokio::select! {
            _ = self.desired.changed() => {}
            _ = self.client_paused.changed() => {}
            Some(()) = tripped => {}
            Some(()) = half_open => {}
        }
    }
}
