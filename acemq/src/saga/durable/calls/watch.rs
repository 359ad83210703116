//! Tells a test what a saga is still doing.

use std::{sync::Arc, time::Duration};

use super::saga::DurableSaga;
use crate::saga::durable::{
    journal::Journal,
    store::{SagaQuery, SagaStore, StoredSaga, status::SagaStatus},
};
use crate::{
    error::Result,
    runtime::store_call::bounded_as,
    transport::{MemoryBroker, SagaDelays},
    util::counted,
};

impl MemoryBroker {
    /// Makes [`wait_until_idle`](Self::wait_until_idle) also wait for this saga's steps and
    /// compensations, including their retry delays, which [`DurableSaga::pass_time`] skips. An instance
    /// that awaits a reply or a notification is idle until that or its timeout arrives. So is one that
    /// has halted.
    ///
    /// The saga also becomes subject to [`Faults::reruns`](crate::testing::Faults::reruns).
    pub fn watch_saga<In, Out, S: SagaStore + Clone>(&self, saga: &DurableSaga<In, Out, S>) {
        let engine = &saga.engine;
        *engine.faults.lock() = Some(self.clone());
        // Holding the engine instead would form a reference cycle with this broker.
        let name = Arc::clone(&engine.saga);
        let store = engine.store.clone();
        self.sagas().lock().push(Arc::new(move |delays| {
            Box::pin(read_activity(store.clone(), Arc::clone(&name), delays))
        }));
    }
}

async fn read_activity(
    store: impl SagaStore,
    saga: Arc<str>,
    delays: SagaDelays,
) -> Result<Option<String>> {
    let mut instances = Vec::new();
    // An active instance changes its status in this order, so it cannot slip between two reads.
    for status in [SagaStatus::Waiting, SagaStatus::Running, SagaStatus::Compensating] {
        let query = SagaQuery { limit: usize::MAX, ..SagaQuery::new(&*saga, status) };
        instances.extend(bounded_as("list sagas", || store.list(&query)).await?);
    }
    Ok(describe_active(&instances, delays))
}

/// Counts a saga's active instances, and describes the one that is due last. `None` if it has none.
pub(super) fn describe_active(instances: &[StoredSaga], delays: SagaDelays) -> Option<String> {
    let active = instances.iter().filter(|stored| is_active(stored, delays));
    let count = counted(active.clone().count() as u64, "active instance");
    let last = active.max_by_key(|stored| time_until_due(stored))?;
    Some(format!("saga {:?} with {count} ({})", last.saga, describe(last)))
}

/// Zero for an instance that is running.
pub(super) fn time_until_due(stored: &StoredSaga) -> Duration {
    let due_at = stored.due_at.filter(|_| !stored.is_held);
    due_at.and_then(|due| due.duration_since(stored.read_at).ok()).unwrap_or_default()
}

fn is_active(stored: &StoredSaga, delays: SagaDelays) -> bool {
    let counts_delay = delays == SagaDelays::Busy && stored.status != SagaStatus::Waiting;
    // A halted instance has no due time.
    stored.due_at.is_some() && (counts_delay || time_until_due(stored).is_zero())
}

fn describe(stored: &StoredSaga) -> String {
    let mut parts = vec![stored.key.clone()];
    let is_delayed = !time_until_due(stored).is_zero();
    let mut has_failed = false;
    // Only a compensation that exists has attempts.
    if let Ok(journal) = Journal::of(stored)
        && let Some(action) = journal.next_action(|step, _| journal.steps[step].undo.begun > 0)
    {
        let kind = if action.is_compensation() { "compensation" } else { "step" };
        parts.push(format!("{kind} {:?}", journal.steps[action.step()].label()));
        if let Some(reason) = &journal.attempts(action).reason {
            parts.push(format!("last error: {reason}"));
            has_failed = true;
        }
    }
    if !is_delayed && !stored.is_held {
        parts.push("no worker has claimed it".to_owned());
    }
    if is_delayed || has_failed {
        parts.push("`DurableSaga::pass_time` skips its delays".to_owned());
    }
    parts.join("; ")
}
