//! Finds out whether a saga's due instances wait too long for a worker.
//!
//! It asks the store, because a worker whose slots are all taken claims nothing that could tell.

use std::time::Duration;

use tokio::time::sleep;

use super::worker_state::Shared;
use crate::saga::durable::{engine::Engine, store::SagaStore};
use crate::{error::Result, runtime::store_call::bounded_as};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// In addition to the poll interval, for which an instance can wait even if the worker is idle.
const MAX_HEALTHY_LAG: Duration = Duration::from_secs(60);

/// Updates [`Shared::behind`] until the future is dropped. It never completes.
pub(crate) async fn watch(engine: &Engine<impl SagaStore>, shared: &Shared) {
    let saga = &*engine.saga;
    let limit = MAX_HEALTHY_LAG.saturating_add(shared.settings.poll);
    loop {
        sleep(CHECK_INTERVAL).await;
        match longest(engine).await {
            Ok(lag) if lag > limit => {
                if shared.behind.lock().replace(lag).is_none() {
                    tracing::warn!(saga, ?lag, "the saga's workers are behind; run `acemq doctor`");
                }
            }
            Ok(_) => *shared.behind.lock() = None,
            // The last result stands. The worker's polls and writes report an outage.
            Err(error) => tracing::debug!(saga, %error, "failed to read the saga's lag"),
        }
    }
}

async fn longest(engine: &Engine<impl SagaStore>) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    for definition in engine.definitions() {
        let lag = || engine.store.lag(&engine.saga, &definition.fingerprint);
        longest = longest.max(bounded_as("find the earliest due instance", lag).await?);
    }
    Ok(longest)
}
