//! Instances whose stored values this process cannot read, as after a deploy that changed a type.
//!
//! The reason is stored beside the journal's fields, for operators. No release reads it back into
//! the journal, so any later write removes it.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    journal::Journal,
    store::{SagaStore, StoredSaga},
};
use crate::{
    error::{Error, Result},
    runtime::store_call::bounded_as,
    util::sync::Mutex,
};

/// Limits the stranded instances that a worker tracks, for each cause.
pub(super) const MAX_STRANDED: usize = 20;
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The delay before a stranded instance is due again. It is short at first, because during a rolling
/// deploy another replica can read the instance.
pub(super) fn delay(unchanged_for: Duration) -> Duration {
    unchanged_for.saturating_mul(2).clamp(MIN_DELAY, MAX_DELAY)
}

/// The state to store for a stranded instance.
pub(super) fn mark(journal: &Journal, reason: &str) -> String {
    #[derive(Serialize)]
    struct Marked<'a> {
        stranded: &'a str,
        #[serde(flatten)]
        journal: &'a Journal,
    }
    // Serializing strings, numbers and lists cannot fail.
    serde_json::to_string(&Marked { stranded: reason, journal }).unwrap_or_default()
}

/// The reason that [`mark`] stored in `state`.
pub(super) fn reason(state: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Marked {
        stranded: String,
    }
    serde_json::from_str(state).ok().map(|marked: Marked| marked.stranded)
}

/// The instances that this process could not read, with the error of each key.
#[derive(Default)]
pub(super) struct Unreadable(Mutex<BTreeMap<String, String>>);

impl Unreadable {
    pub(super) fn insert(&self, key: &str, error: &Error) {
        let mut errors = self.0.lock();
        if errors.len() < MAX_STRANDED || errors.contains_key(key) {
            errors.insert(key.to_owned(), error.to_string());
        }
    }

    /// The number of instances and the error of one, if there are any.
    pub(super) fn sample(&self) -> Option<(usize, String)> {
        let errors = self.0.lock();
        errors.values().next().map(|error| (errors.len(), error.clone()))
    }

    /// Forgets the instances that have since been resumed, abandoned or deleted. `is_readable` tells
    /// whether this process can read an instance's journal.
    pub(super) async fn recheck(
        &self,
        store: &impl SagaStore,
        is_readable: impl Fn(&StoredSaga) -> bool,
    ) -> Result<()> {
        let keys: Vec<String> = self.0.lock().keys().cloned().collect();
        for key in keys {
            let found = bounded_as("load a saga", || store.find(&key)).await?;
            let is_stranded = found.is_some_and(|stored| {
                !stored.status.is_over()
                    && (reason(&stored.state).is_some() || !is_readable(&stored))
            });
            if !is_stranded {
                self.0.lock().remove(&key);
            }
        }
        Ok(())
    }
}
