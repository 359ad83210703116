//! Helpers for applications' tests of durable sagas.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::saga::DurableSaga;
use crate::saga::durable::{
    journal::{Journal, entry::Stage},
    store::{SagaNext, SagaQuery, SagaStore, SagaWrite, StoredSaga, status::SagaStatus},
};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::{Backoff, store_call::bounded_as},
    transport::MemoryBroker,
    util::clock::CENTURY,
};

const MIN_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(200);

impl<In, Out, S: SagaStore> DurableSaga<In, Out, S> {
    /// Brings the waits, reply timeouts, retry delays and deadlines of this saga's unfinished
    /// instances `by` closer, and wakes the worker. It is for tests, because pausing tokio's clock does
    /// not affect a database.
    ///
    /// A wait that begins afterwards has its full length, so first let the instances reach theirs,
    /// for example with [`MemoryBroker::wait_until_idle`].
    ///
    /// # Errors
    /// A store error or unreadable state. [`ErrorKind::Timeout`] if an instance stays leased for as
    /// long as the saga's [`lease`](crate::saga::DurableSagaBuilder::lease).
    ///
    /// # Cancellation
    /// If the future is dropped, only some instances may have been changed.
    pub async fn fast_forward(&self, by: Duration) -> Result<()> {
        let engine = &*self.engine;
        // No instance has an empty fingerprint, so this finds every unfinished one.
        let list = || engine.store.with_other_steps(&engine.saga, "", usize::MAX);
        for stored in bounded_as("list sagas", list).await? {
            self.fast_forward_instance(&stored.key, by.min(CENTURY)).await?;
        }
        self.wake();
        Ok(())
    }

    async fn fast_forward_instance(&self, key: &str, by: Duration) -> Result<()> {
        let store = &self.engine.store;
        let started = Instant::now();
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let Some(stored) = bounded_as("load a saga", || store.find(key)).await? else {
                return Ok(());
            };
            let Some(due_at) = stored.due_at else { return Ok(()) };
            let left = due_at.duration_since(stored.read_at).unwrap_or_default();
            let state = skip(Journal::of(&stored)?, by).to_json();
            let write =
                SagaWrite::new(stored.status, state, SagaNext::After(left.saturating_sub(by)));
            if bounded_as("fast-forward a saga", || store.change(&stored, &write)).await? {
                return Ok(());
            }
            if started.elapsed() > self.engine.newest.settings.lease {
                let text = format!("cannot fast-forward saga {key}: a step is still running");
                return Err(Error::new(ErrorKind::Timeout, text));
            }
            backoff.pause().await;
        }
    }
}

fn skip(mut journal: Journal, by: Duration) -> Journal {
    journal.skipped = journal.skipped.saturating_add(by);
    let micros = i64::try_from(by.as_micros()).unwrap_or(i64::MAX);
    let move_back = |time: &mut Option<i64>| {
        *time = time.map(|time| time.saturating_sub(micros).max(0));
    };
    move_back(&mut journal.call_ends_at);
    for entry in &mut journal.steps {
        if let Some(wait) = &mut entry.wait {
            move_back(&mut wait.until);
        }
        let retried =
            if entry.stage == Stage::Pending { &mut entry.action } else { &mut entry.undo };
        move_back(&mut retried.first_at);
    }
    journal
}

impl MemoryBroker {
    /// Makes [`wait_until_idle`](Self::wait_until_idle) also wait for this saga's steps and
    /// compensations, including their retry delays. An instance that awaits a reply or a
    /// notification is idle until that or its timeout arrives. So is one that has halted.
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
    // A halted instance has no due time.
    stored.due_at.is_some_and(|due| {
        stored.status != SagaStatus::Waiting || stored.is_held || due <= stored.read_at
    })
}
