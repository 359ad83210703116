//! Includes a durable saga in a test on the memory broker.

use std::sync::Arc;

use super::{
    saga::DurableSaga,
    status::SagaStatus,
    store::{SagaQuery, SagaStore, StoredSaga},
};
use crate::{error::Result, runtime::store_call::bounded_as, transport::MemoryBroker};

impl MemoryBroker {
    /// Makes [`wait_until_idle`](Self::wait_until_idle) also wait for this saga's steps and
    /// compensations, including their retry delays. An instance that awaits a reply is idle until
    /// the reply or its timeout arrives.
    ///
    /// The saga also becomes subject to [`Faults::reruns`](crate::testing::Faults::reruns).
    pub fn watch_saga<In, Out, S: SagaStore + Clone>(&self, saga: &DurableSaga<In, Out, S>) {
        let engine = &saga.engine;
        *engine.faults.lock() = Some(self.clone());
        // Holding the engine instead would form a reference cycle with this broker.
        let name = Arc::clone(&engine.saga);
        let store = engine.store.clone();
        self.sagas().lock().push((
            Arc::clone(&name),
            Arc::new(move || Box::pin(count_active(store.clone(), Arc::clone(&name)))),
        ));
    }
}

async fn count_active(store: impl SagaStore, saga: Arc<str>) -> Result<u64> {
    let mut count = 0;
    // An active instance changes its status in this order, so it cannot slip between two reads.
    for status in [SagaStatus::Waiting, SagaStatus::Running, SagaStatus::Compensating] {
        let query = SagaQuery { limit: usize::MAX, ..SagaQuery::new(&*saga, status) };
        let instances = bounded_as("list sagas", || store.list(&query)).await?;
        count += instances.iter().filter(|stored| is_active(stored)).count() as u64;
    }
    Ok(count)
}

fn is_active(stored: &StoredSaga) -> bool {
    let is_due = stored.due_at.is_some_and(|due| due <= stored.read_at);
    stored.status != SagaStatus::Waiting || stored.is_held || is_due
}
