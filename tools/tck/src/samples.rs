//! A metrics recorder that keeps every report.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Clone, Default)]
pub(crate) struct Samples(Arc<Mutex<Vec<Sample>>>);

#[derive(Serialize)]
struct Sample {
    name: String,
    tags: BTreeMap<String, String>,
    value: f64,
}

impl Samples {
    pub(crate) fn install() -> anyhow::Result<Self> {
        let samples = Self::default();
        metrics::set_global_recorder(samples.clone())?;
        Ok(samples)
    }

    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    pub(crate) fn report(&self) -> Value {
        let samples = self.lock();
        let names: BTreeSet<_> = samples.iter().map(|sample| &sample.name).collect();
        json!({ "names": names, "samples": *samples })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Sample>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn series(&self, key: &Key) -> Arc<Series> {
        Arc::new(Series { samples: self.clone(), key: key.clone() })
    }
}

impl Recorder for Samples {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.series(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.series(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.series(key))
    }
}

struct Series {
    samples: Samples,
    key: Key,
}

impl HistogramFn for Series {
    fn record(&self, value: f64) {
        let tags = self.key.labels().map(|it| (it.key().to_owned(), it.value().to_owned()));
        let sample = Sample { name: self.key.name().to_owned(), tags: tags.collect(), value };
        self.samples.lock().push(sample);
    }
}

impl CounterFn for Series {
    fn increment(&self, value: u64) {
        self.record(value as f64);
    }

    fn absolute(&self, value: u64) {
        self.record(value as f64);
    }
}

impl GaugeFn for Series {
    fn increment(&self, value: f64) {
        self.record(value);
    }

    fn decrement(&self, value: f64) {
        self.record(-value);
    }

    fn set(&self, value: f64) {
        self.record(value);
    }
}
