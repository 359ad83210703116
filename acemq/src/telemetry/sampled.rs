//! Gauges that are read from a store at an interval.
//!
//! A recorder keeps a gauge's last value, which would pass for a current one. So a value that is
//! unknown is NaN, and a gauge of its own reports whether the last sample succeeded.

use std::time::Duration;

use metrics::{Key, Label};
use tokio::time::sleep;

use super::{
    names,
    recorder::{is_recording, label, set},
};
use crate::{
    error::{ErrorKind, Result},
    runtime::store_call::bounded_as,
};

/// Prometheus's usual scrape interval.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);

/// The most rows that a store reads for one gauge.
pub(crate) const SAMPLE_LIMIT: u64 = 100_000;

/// The gauges of one outbox or saga. Dropping them marks their values as unknown.
#[derive(Debug)]
pub(crate) struct SampledGauges<const N: usize> {
    up: Key,
    values: [Key; N],
    is_supported: bool,
}

impl SampledGauges<4> {
    /// The backlog, the age of its oldest record in seconds, and the stuck and scheduled records.
    pub(crate) fn of_outbox(name: &str) -> Self {
        let key = |metric: &'static str| Key::from_parts(metric, vec![label("outbox", name)]);
        let values = [
            names::OUTBOX_BACKLOG,
            names::OUTBOX_OLDEST_AGE,
            names::OUTBOX_STUCK,
            names::OUTBOX_SCHEDULED,
        ];
        Self { up: key(names::OUTBOX_STORE_UP), values: values.map(key), is_supported: true }
    }
}

impl SampledGauges<6> {
    /// The number of instances with each status, and then the halted and the retrying ones.
    pub(crate) fn of_saga(name: &str, statuses: [String; 4]) -> Self {
        let saga = label("saga", name);
        let key = |metric: &'static str| Key::from_parts(metric, vec![saga.clone()]);
        let [first, second, third, fourth] = statuses.map(|status| {
            Key::from_parts(names::SAGA_INSTANCES, vec![saga.clone(), Label::new("status", status)])
        });
        let values =
            [first, second, third, fourth, key(names::SAGA_HALTED), key(names::SAGA_RETRYING)];
        Self { up: key(names::SAGA_STORE_UP), values, is_supported: true }
    }
}

impl<const N: usize> SampledGauges<N> {
    /// Samples until the future is dropped. It never completes, and calls `read` only while a
    /// recorder is installed.
    pub(crate) async fn sample<F: Future<Output = Result<[f64; N]>>>(
        mut self,
        read: impl Fn() -> F,
    ) {
        self.set(f64::NAN, [f64::NAN; N]);
        while self.is_supported {
            if is_recording() {
                match bounded_as("sample the store", &read).await {
                    Ok(values) => self.set(1.0, values),
                    Err(error) if error.kind() == ErrorKind::Unsupported => {
                        self.is_supported = false;
                    }
                    Err(error) => {
                        tracing::debug!(%error, gauge = %self.up, "sampling the store failed");
                        self.set(0.0, [f64::NAN; N]);
                    }
                }
            }
            sleep(SAMPLE_INTERVAL).await;
        }
        std::future::pending().await
    }

    fn set(&self, up: f64, values: [f64; N]) {
        for (key, value) in self.values.iter().zip(values) {
            set(key, value);
        }
        set(&self.up, up);
    }
}

impl<const N: usize> Drop for SampledGauges<N> {
    fn drop(&mut self) {
        if self.is_supported {
            self.set(0.0, [f64::NAN; N]);
        }
    }
}
