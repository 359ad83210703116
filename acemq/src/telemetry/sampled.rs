//! Gauges that are read from a store at an interval.
//!
//! A recorder keeps a gauge's last value, which would pass for a current one. So a value that is
//! unknown is NaN, and a gauge of its own reports whether the last sample succeeded.
//!
//! Each relay and saga worker samples its table at startup and then every 15 seconds, but only if a
//! recorder is installed. Closing it has the effect of a failed sample. Sources that share a name
//! report the lowest `store.up`, and the highest known value of each other gauge.
//!
//! A sample must stay cheap on a large table. It never reads published records, or completed or
//! compensated instances. It reads at most the oldest 100,000 due records, 100,000 scheduled ones,
//! and 100,000 instances of each status across all sagas. Waiting instances are counted per saga,
//! with 15 seconds between the counts for each 1,000 of them.
//!
//! That limit does not cover the gauges of halted and retrying instances. They scan the running and
//! compensating instances, and each fetches up to 1,000 matching rows. A sample therefore reads
//! each running instance two or three times.

use std::time::Duration;

use metrics::{Key, Label};
use tokio::time::sleep;

use super::{
    names,
    recorder::{is_recording, label},
    shared::SharedGauge,
};
use crate::{
    error::{ErrorKind, Result},
    runtime::store_call::bounded_as,
};

/// Prometheus's usual scrape interval.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);

/// The most rows that a store reads for one gauge.
pub(crate) const SAMPLE_LIMIT: u64 = 100_000;

/// One relay's or worker's part in the gauges of its name. Dropping the last marks the store as
/// down and the values as unknown.
#[derive(Debug)]
pub(crate) struct SampledGauges<const N: usize> {
    up: SharedGauge,
    values: [SharedGauge; N],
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
        Self::new(key(names::OUTBOX_STORE_UP), values.map(key))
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
        Self::new(key(names::SAGA_STORE_UP), values)
    }
}

impl<const N: usize> SampledGauges<N> {
    fn new(up: Key, values: [Key; N]) -> Self {
        let mut up = SharedGauge::lowest(up);
        up.final_value = 0.0;
        Self { up, values: values.map(SharedGauge::highest) }
    }

    /// Samples until the future is dropped. It never completes, and calls `read` only while a
    /// recorder is installed.
    pub(crate) async fn sample<F: Future<Output = Result<[f64; N]>>>(
        mut self,
        read: impl Fn() -> F,
    ) {
        self.set(f64::NAN, [f64::NAN; N]);
        loop {
            if is_recording() {
                match bounded_as("sample the store", &read).await {
                    Ok(values) => self.set(1.0, values),
                    Err(error) if error.kind() == ErrorKind::Unsupported => break,
                    Err(error) => {
                        tracing::debug!(%error, gauge = %self.up.key(), "sampling the store failed");
                        self.set(0.0, [f64::NAN; N]);
                    }
                }
            }
            sleep(SAMPLE_INTERVAL).await;
        }
        // A store that cannot count is never reported as down.
        self.up.final_value = f64::NAN;
        self.set(f64::NAN, [f64::NAN; N]);
        std::future::pending().await
    }

    fn set(&self, up: f64, values: [f64; N]) {
        for (gauge, value) in self.values.iter().zip(values) {
            gauge.set(value);
        }
        self.up.set(up);
    }
}
