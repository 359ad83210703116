//! The gauges of a relay's outbox. They depend on neither the broker nor the leader lock.

use super::engine::Relay;
use crate::telemetry::{SAMPLE_LIMIT, SampledGauges};

/// Samples the outbox until the future is dropped. It never completes.
pub(super) async fn sample(relay: &Relay) {
    let read = || async {
        let sample = relay.store.sample(SAMPLE_LIMIT).await?;
        let age = sample.oldest.unwrap_or_default().as_secs_f64();
        Ok([sample.backlog as f64, age, sample.stuck as f64, sample.scheduled as f64])
    };
    SampledGauges::of_outbox(&relay.settings.name).sample(read).await;
}
