//! The gauges of a worker's saga.

use super::{status::SagaStatus, store::SagaStore};
use crate::telemetry::{SAMPLE_LIMIT, SampledGauges};

/// Completed and compensated instances are left out: their number depends only on purging.
const STATUSES: [SagaStatus; 4] =
    [SagaStatus::Running, SagaStatus::Waiting, SagaStatus::Compensating, SagaStatus::Unresolved];

/// Samples the store until the future is dropped. It never completes.
pub(super) async fn sample(store: &impl SagaStore, saga: &str) {
    let read = || async {
        let mut counts = [0.0; STATUSES.len()];
        for (count, status) in counts.iter_mut().zip(STATUSES) {
            *count = store.count(saga, status, SAMPLE_LIMIT).await? as f64;
        }
        Ok(counts)
    };
    SampledGauges::of_saga(saga, STATUSES.map(|status| status.to_string())).sample(read).await;
}
