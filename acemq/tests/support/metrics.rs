//! The counters and gauges that the current thread records.

use std::{cell::RefCell, collections::HashMap};

use metrics::LocalRecorderGuard;
use metrics_util::debugging::{DebugValue, DebuggingRecorder, Snapshotter};

pub(crate) struct Metrics {
    snapshotter: Snapshotter,
    /// A snapshot resets the values, so they are added up here.
    totals: RefCell<HashMap<String, f64>>,
    _recording: LocalRecorderGuard<'static>,
}

impl Metrics {
    pub(crate) fn of_this_thread() -> Self {
        let recorder = Box::leak(Box::new(DebuggingRecorder::new()));
        let snapshotter = recorder.snapshotter();
        let _recording = metrics::set_default_local_recorder(recorder);
        Self { snapshotter, totals: RefCell::default(), _recording }
    }

    /// The sum over all labels.
    pub(crate) fn value(&self, name: &str) -> f64 {
        let mut totals = self.totals.borrow_mut();
        for (key, _, _, value) in self.snapshotter.snapshot().into_vec() {
            *totals.entry(key.key().name().to_owned()).or_default() += match value {
                DebugValue::Counter(count) => count as f64,
                DebugValue::Gauge(gauge) => gauge.into_inner(),
                DebugValue::Histogram(_) => 0.0,
            };
        }
        totals.get(name).copied().unwrap_or_default()
    }
}
