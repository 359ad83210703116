//! The gauges of a worker's saga.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::saga::durable::{
    journal::journal_json::Mark,
    store::{SagaQuery, SagaStore, status::SagaStatus},
};
use crate::{
    error::Result,
    telemetry::{SAMPLE_LIMIT, SampledGauges},
};

/// Completed and compensated instances are left out: their number depends only on purging.
const STATUSES: [SagaStatus; 4] =
    [SagaStatus::Running, SagaStatus::Waiting, SagaStatus::Compensating, SagaStatus::Unresolved];

/// The waiting instances that a sample reads on average. Any number of them is healthy, so counting
/// them all each time would keep the database of an idle worker busy.
const WAITING_PER_SAMPLE: u64 = 1_000;

/// The most halted or retrying instances that a sample reads.
const MAX_MARKED: usize = 1_000;

/// Samples the store until the future is dropped. It never completes.
pub(crate) async fn sample(store: &impl SagaStore, saga: &str) {
    let waiting = AtomicU64::new(0);
    let samples_since_count = AtomicU64::new(0);
    let read = || async {
        let samples = samples_since_count.fetch_add(1, Ordering::Relaxed) + 1;
        if samples * WAITING_PER_SAMPLE >= waiting.load(Ordering::Relaxed) {
            let count = store.count(saga, SagaStatus::Waiting, SAMPLE_LIMIT).await?;
            waiting.store(count, Ordering::Relaxed);
            samples_since_count.store(0, Ordering::Relaxed);
        }
        let mut counts = [0.0; STATUSES.len()];
        for (count, status) in counts.iter_mut().zip(STATUSES) {
            *count = match status {
                SagaStatus::Waiting => waiting.load(Ordering::Relaxed),
                _ => store.count(saga, status, SAMPLE_LIMIT).await?,
            } as f64;
        }
        let [running, waiting, compensating, unresolved] = counts;
        let halted = count_marked(store, saga, Mark::Halted).await?;
        let retrying = count_marked(store, saga, Mark::Retrying).await?;
        Ok([running, waiting, compensating, unresolved, halted, retrying])
    };
    SampledGauges::of_saga(saga, STATUSES.map(|status| status.to_string())).sample(read).await;
}

async fn count_marked(store: &impl SagaStore, saga: &str, mark: Mark) -> Result<f64> {
    let mut count = 0;
    for &status in mark.statuses() {
        let query = SagaQuery { limit: MAX_MARKED - count, ..SagaQuery::new(saga, status) };
        count += store.list_with_prefix(&query, mark.prefix()).await?.len();
    }
    Ok(count as f64)
}
