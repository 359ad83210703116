//! The gauge of components by health status.
//!
//! Each member of a consumer group counts separately. A lazy connection that was never used is not
//! counted. Neither is a client that is closing or closed, unless its `close` was cancelled.

use std::{collections::HashMap, mem};

use metrics::Key;

use super::{
    Gauged,
    bounded::Bounded,
    meters::MAX_DESTINATIONS,
    names::{COMPONENTS, CONSUME_STOPPED},
    recorder::{gauge, label},
};
use crate::runtime::{ComponentKind, Condition, Report};

const STATUSES: [&str; 3] = ["up", "degraded", "down"];

/// Counts one client's components until it is dropped.
///
/// It adds and subtracts instead of setting, because components of one name share their series.
pub(crate) struct ComponentGauges {
    keys: Bounded<2, [Key; 3]>,
    /// By kind, name and index in [`STATUSES`].
    counted: HashMap<(ComponentKind, String, usize), Vec<Gauged>>,
    stopped: Vec<Gauged>,
}

impl ComponentGauges {
    pub(crate) fn new() -> Self {
        Self { keys: Bounded::new(MAX_DESTINATIONS), counted: HashMap::new(), stopped: Vec::new() }
    }

    /// Replaces the previous sample. A series that stays the same is not touched, so that no scrape
    /// sees it dip.
    pub(crate) fn set(&mut self, reports: Vec<Report>) {
        let stopped = reports.iter().filter(|report| report.is_stopped);
        let key = |queue: &str| Key::from_parts(CONSUME_STOPPED, vec![label("queue", queue)]);
        self.stopped = stopped.map(|report| Gauged::new(&key(&report.name))).collect();
        let mut previous = mem::take(&mut self.counted);
        for Report { kind, name, condition, .. } in reports {
            let keys = self.keys.get([kind.as_str(), &name], register);
            let status = match condition {
                Condition::Up(_) => 0,
                Condition::Degraded(_) => 1,
                Condition::Down(_) | Condition::Exited => 2,
            };
            let series = (kind, name, status);
            let unchanged = previous.get_mut(&series).and_then(Vec::pop);
            let counted = unchanged.unwrap_or_else(|| Gauged::new(&keys[status]));
            self.counted.entry(series).or_default().push(counted);
        }
    }
}

/// Registers every status, so that the other series exist as zero.
fn register([kind, name]: [&str; 2]) -> [Key; 3] {
    STATUSES.map(|status| {
        let labels = vec![label("kind", kind), label("name", name), label("status", status)];
        let key = Key::from_parts(COMPONENTS, labels);
        drop(gauge(&key));
        key
    })
}
