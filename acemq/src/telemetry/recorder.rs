//! Reporting to the `metrics` recorder.
//!
//! Keys are built once and looked up in the current recorder for each report. That is nearly free
//! without a recorder, and works with one that is installed late.

use std::{
    marker::PhantomData,
    panic::{AssertUnwindSafe, catch_unwind},
    ptr,
    sync::Arc,
    time::Duration,
};

use metrics::{Gauge, Key, Label, Level, Metadata, Recorder, SharedString, with_recorder};

use super::Outcome;

static METADATA: Metadata<'static> = Metadata::new("acemq", Level::INFO, Some("acemq"));

/// A counter and a timer for each outcome of an operation.
#[derive(Clone, Debug)]
pub(crate) struct OutcomeMeter<O> {
    keys: Arc<[OutcomeKeys]>,
    outcomes: PhantomData<O>,
}

#[derive(Debug)]
struct OutcomeKeys {
    total: Key,
    duration: Key,
}

impl<O: Outcome> OutcomeMeter<O> {
    pub(super) fn named(total: &'static str, duration: &'static str, labels: &[Label]) -> Self {
        let keys = O::NAMES.iter().map(|outcome| {
            let labels = [labels, &[Label::from_static_parts("outcome", outcome)]].concat();
            OutcomeKeys {
                total: Key::from_parts(total, labels.clone()),
                duration: Key::from_parts(duration, labels),
            }
        });
        Self { keys: keys.collect(), outcomes: PhantomData }
    }

    pub(crate) fn record(&self, outcome: O, took: Duration) {
        self.count(outcome);
        observe(&self.keys[outcome.index()].duration, took.as_secs_f64());
    }

    /// Counts an operation without timing it.
    pub(crate) fn count(&self, outcome: O) {
        count(&self.keys[outcome.index()].total);
    }
}

pub(super) fn count(key: &Key) {
    add(key, 1);
}

pub(super) fn add(key: &Key, amount: u64) {
    report(|recorder| recorder.register_counter(key, &METADATA).increment(amount));
}

pub(super) fn observe(key: &Key, value: f64) {
    report(|recorder| recorder.register_histogram(key, &METADATA).record(value));
}

pub(super) fn raise(key: &Key) {
    report(|recorder| recorder.register_gauge(key, &METADATA).increment(1.0));
}

pub(super) fn lower(key: &Key) {
    report(|recorder| recorder.register_gauge(key, &METADATA).decrement(1.0));
}

pub(super) fn set(key: &Key, value: f64) {
    report(|recorder| recorder.register_gauge(key, &METADATA).set(value));
}

/// Registers a gauge with the current recorder.
pub(super) fn gauge(key: &Key) -> Gauge {
    let mut gauge = Gauge::noop();
    report(|recorder| gauge = recorder.register_gauge(key, &METADATA));
    gauge
}

/// Whether a recorder is installed. `metrics` has no such query, but the recorder that it falls
/// back to has no fields in which to keep a value. Any zero-sized recorder therefore counts as none.
pub(crate) fn is_recording() -> bool {
    with_recorder(|recorder| size_of_val(recorder) > 0)
}

/// Tells the global recorder and those of threads apart.
pub(super) fn recorder_id() -> usize {
    with_recorder(|recorder| ptr::from_ref(recorder).addr())
}

pub(super) fn label(name: &'static str, value: &str) -> Label {
    Label::new(name, SharedString::from_shared(Arc::from(value)))
}

fn report(to: impl FnOnce(&dyn Recorder)) {
    guarded(|| with_recorder(to));
}

/// A recorder's panic must not lose a message. The panic hook has already reported it.
pub(super) fn guarded(call: impl FnOnce()) {
    let _ = catch_unwind(AssertUnwindSafe(call));
}
