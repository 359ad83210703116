//! The gauge of connections by state.

use metrics::{Gauge, Key, Label};

use super::{
    names::CONNECTIONS,
    recorder::{gauge, guarded, label},
};
use crate::util::sync::Mutex;

/// The label `state`. A closed connection has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionLabel {
    Idle,
    Connected,
    Blocked,
    Recovering,
}

impl ConnectionLabel {
    const NAMES: [&'static str; 4] = ["idle", "connected", "blocked", "recovering"];
}

/// Counts one connection under its current state, until it is closed or dropped.
///
/// It adds and subtracts instead of setting, because clients with the same name share their series.
#[derive(Debug)]
pub(crate) struct ConnectionMeter {
    keys: [Key; 4],
    /// The handle that was incremented. A recorder that is installed later must not be decremented.
    counted_in: Mutex<Gauge>,
}

impl ConnectionMeter {
    /// Starts as idle.
    pub(crate) fn new(client: &str, role: &str) -> Self {
        let keys = ConnectionLabel::NAMES.map(|state| {
            let state = Label::from_static_parts("state", state);
            Key::from_parts(CONNECTIONS, vec![label("client", client), label("role", role), state])
        });
        let meter = Self { keys, counted_in: Mutex::new(Gauge::noop()) };
        meter.set(Some(ConnectionLabel::Idle));
        meter
    }

    pub(crate) fn set(&self, state: Option<ConnectionLabel>) {
        // Registers every state, so that the other series exist as zero.
        let gauges = self.keys.each_ref().map(gauge);
        let new = state.map_or_else(Gauge::noop, |state| gauges[state as usize].clone());
        let old = std::mem::replace(&mut *self.counted_in.lock(), new.clone());
        guarded(|| {
            new.increment(1.0);
            old.decrement(1.0);
        });
    }
}

impl Drop for ConnectionMeter {
    fn drop(&mut self) {
        let counted_in = self.counted_in.lock().clone();
        guarded(|| counted_in.decrement(1.0));
    }
}
