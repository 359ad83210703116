//! Instances whose stored values this process cannot read, as after a deploy that changed a type.

use std::{collections::BTreeMap, time::Duration};

use crate::saga::durable::{
    journal::journal_json::stranded_reason,
    store::{SagaStore, StoredSaga},
};
use crate::{
    error::{Error, Result},
    runtime::store_call::bounded_as,
    util::sync::Mutex,
};

/// Limits the stranded instances that a worker tracks, for each cause.
pub(crate) const MAX_STRANDED: usize = 20;
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The delay before a stranded instance is due again. It is short at first, because during a rolling
/// deploy another replica can read the instance.
pub(crate) fn delay(unchanged_for: Duration) -> Duration {
    unchanged_for.saturating_mul(2).clamp(MIN_DELAY, MAX_DELAY)
}

/// The instances that this process could not read, with the error of each key.
#[derive(Default)]
pub(crate) struct Unreadable(Mutex<BTreeMap<String, String>>);

impl Unreadable {
    pub(crate) fn insert(&self, key: &str, error: &Error) {
        let mut errors = self.0.lock();
        if errors.len() < MAX_STRANDED || errors.contains_key(key) {
            errors.insert(key.to_owned(), error.to_string());
        }
    }

    /// The number of instances and the error of one, if there are any.
    pub(crate) fn sample(&self) -> Option<(usize, String)> {
        let errors = self.0.lock();
        errors.values().next().map(|error| (errors.len(), error.clone()))
    }

    /// Forgets the instances that have since been resumed, abandoned or deleted. `is_readable` tells
    /// whether this process can read an instance's journal.
    pub(crate) async fn recheck(
        &self,
        store: &impl SagaStore,
        is_readable: impl Fn(&StoredSaga) -> bool,
    ) -> Result<()> {
        let keys: Vec<String> = self.0.lock().keys().cloned().collect();
        for key in keys {
            let found = bounded_as("load a saga", || store.find(&key)).await?;
            let is_stranded = found.is_some_and(|stored| {
                !stored.status.is_over()
                    && (stranded_reason(&stored.state).is_some() || !is_readable(&stored))
            });
            if !is_stranded {
                self.0.lock().remove(&key);
            }
        }
        Ok(())
    }
}
