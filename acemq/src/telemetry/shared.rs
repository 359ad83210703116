//! Gauges that several sources of one process set, such as the relays of each tenant's database.
//!
//! A recorder keeps only the last value, so one source's trouble would show in few scrapes.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use metrics::Key;

use super::recorder::{recorder_id, set};
use crate::util::sync::Mutex;

/// The latest reading of each source, by gauge and source id.
static READINGS: Mutex<BTreeMap<Key, BTreeMap<u64, Reading>>> = Mutex::new(BTreeMap::new());

struct Reading {
    /// Sources that report to different recorders share nothing.
    recorder: usize,
    value: f64,
}

/// One source of a gauge, which shows the worst known value of all its sources.
#[derive(Debug)]
pub(super) struct SharedGauge {
    key: Key,
    id: u64,
    /// Combines two values. `f64::max` and `f64::min` prefer any number to NaN.
    worse: fn(f64, f64) -> f64,
    /// What the gauge shows if this is the last source to be dropped.
    pub(super) final_value: f64,
}

impl SharedGauge {
    pub(super) fn highest(key: Key) -> Self {
        Self::new(key, f64::max)
    }

    pub(super) fn lowest(key: Key) -> Self {
        Self::new(key, f64::min)
    }

    /// For sources that count different things, and whose values are never NaN.
    pub(super) fn total(key: Key) -> Self {
        Self::new(key, |one, other| one + other)
    }

    fn new(key: Key, worse: fn(f64, f64) -> f64) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self { key, id: NEXT_ID.fetch_add(1, Ordering::Relaxed), worse, final_value: f64::NAN }
    }

    pub(super) fn key(&self) -> &Key {
        &self.key
    }

    /// Sets this source's value, which is NaN if it is unknown.
    pub(super) fn set(&self, value: f64) {
        self.replace(Some(value));
    }

    fn replace(&self, value: Option<f64>) {
        let recorder = recorder_id();
        let mut gauges = READINGS.lock();
        let readings = gauges.entry(self.key.clone()).or_default();
        match value {
            Some(value) => readings.insert(self.id, Reading { recorder, value }),
            None => readings.remove(&self.id),
        };
        let shared = readings.values().filter(|reading| reading.recorder == recorder);
        let worst = shared.map(|reading| reading.value).reduce(self.worse);
        if readings.is_empty() {
            gauges.remove(&self.key);
        }
        // Under the lock, or an older result could overwrite this one for good.
        set(&self.key, worst.unwrap_or(self.final_value));
    }
}

impl Drop for SharedGauge {
    fn drop(&mut self) {
        self.replace(None);
    }
}
