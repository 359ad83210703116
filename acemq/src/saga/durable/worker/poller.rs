//! A worker's task: it polls the store for due instances, and runs each in a task of a bounded set.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, sleep},
};
use tracing::Instrument as _;

use super::{
    gauges, lag,
    worker_state::{MAX_CONCURRENCY, SagaWorkerState, Shared},
};
use crate::saga::durable::{
    engine::{
        Engine,
        claims::Acquired,
        endings,
        lease::{Fencing, LeasedInstance},
        retry_budget::RetryBudget,
        runner::{RunResult, Runner},
        stopping::unless_stopped,
        stranded::MAX_STRANDED,
    },
    journal::NextAction,
    steps::definition::Definition,
    store::{SagaNext, SagaStore, key, status::SagaStatus},
};
use crate::{
    error::{Error, Result},
    runtime::{Backoff, store_call::bounded_as},
    telemetry::saga_trace,
};

const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
const STORE_CHECK_INTERVAL: Duration = Duration::from_secs(60);
const STRANDED_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The number of crashes after which an instance runs alone.
const SUSPECT_CRASHES: u32 = 2;

pub(crate) struct Poller<S> {
    shared: Arc<Shared>,
    engine: Arc<Engine<S>>,
    running: JoinSet<()>,
    /// One permit for each instance that may run concurrently.
    slots: Arc<Semaphore>,
    /// The definitions in the order of the next poll. It rotates, so that the backlog of one does not
    /// starve the others.
    definitions: Vec<Arc<Definition<S>>>,
    next_store_check: Instant,
    next_stranded_check: Instant,
    /// The keys of the stranded instances that are already logged.
    stranded: Vec<String>,
}

impl<S: SagaStore> Poller<S> {
    pub(crate) fn spawn(shared: &Arc<Shared>, engine: Arc<Engine<S>>) {
        endings::register(&engine);
        let in_task = Arc::clone(shared);
        let on_exit = Arc::clone(shared);
        let task = async move {
            let poller = Self::new(Arc::clone(&in_task), Arc::clone(&engine));
            let work = async {
                tokio::select! {
                    () = poller.run() => {}
                    () = gauges::sample(&engine.store, &engine.saga) => {}
                    () = lag::watch(&engine, &in_task) => {}
                }
            };
            if in_task.lifecycle.until_deadline(work).await.is_none() {
                tracing::warn!(saga = %in_task.saga, "saga worker exceeded the drain timeout");
            }
        };
        shared.lifecycle.spawn(task, move || on_exit.set_state(SagaWorkerState::Stopped));
    }

    fn new(shared: Arc<Shared>, engine: Arc<Engine<S>>) -> Self {
        let now = Instant::now();
        Self {
            slots: Arc::new(Semaphore::new(shared.settings.concurrency)),
            definitions: engine.definitions().cloned().collect(),
            shared,
            engine,
            running: JoinSet::new(),
            next_store_check: now,
            next_stranded_check: now,
            stranded: Vec::new(),
        }
    }

    /// Polls until the worker closes, and then waits for the running instances.
    async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let mut wakeups = self.engine.signal.subscribe();
        while !shared.lifecycle.is_closing() {
            wakeups.mark_unchanged();
            let Some(polled) = unless_stopped(&shared.lifecycle.closing, self.poll()).await else {
                break;
            };
            match polled {
                Ok(is_full) => {
                    backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
                    shared.set_state(self.state_after_poll());
                    // A full worker ignores wakeups, and polls when an instance frees its slot.
                    let interval = shared.settings.poll;
                    let delay =
                        if is_full { interval } else { self.engine.signal.poll_delay(interval) };
                    tokio::select! {
                        () = self.wait(delay.mul_f64(0.9 + fastrand::f64() / 10.0)) => {}
                        _ = wakeups.changed(), if !is_full => {}
                    }
                }
                Err(error) => {
                    self.on_poll_failure(&error);
                    self.wait(backoff.next_delay()).await;
                }
            }
        }
        while self.running.join_next().await.is_some() {}
        self.engine.active_runs.drain().await;
    }

    /// Claims and spawns as many due instances as there are free slots. Returns whether every slot
    /// is then taken.
    async fn poll(&mut self) -> Result<bool> {
        if Instant::now() >= self.next_store_check {
            bounded_as("check the saga store", || self.engine.store.check()).await?;
            self.next_store_check = Instant::now() + STORE_CHECK_INTERVAL;
        }
        if Instant::now() >= self.next_stranded_check {
            self.next_stranded_check = Instant::now() + STRANDED_CHECK_INTERVAL;
            self.report_stranded().await;
        }
        while self.running.try_join_next().is_some() {}
        if self.slots.available_permits() > 0 {
            self.definitions.rotate_left(1);
        }
        for definition in self.definitions.clone() {
            if self.claim_due(&definition).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Like [`poll`](Self::poll), for the instances of one definition.
    async fn claim_due(&mut self, definition: &Definition<S>) -> Result<bool> {
        let free = self.slots.available_permits();
        let permits = u32::try_from(free).unwrap_or(MAX_CONCURRENCY);
        let mut reserved = match Arc::clone(&self.slots).try_acquire_many_owned(permits) {
            Ok(reserved) if free > 0 => reserved,
            _ => return Ok(true),
        };
        let Engine { store, saga, claims, .. } = &*self.engine;
        let Definition { fingerprint, settings, .. } = definition;
        let claim = || store.claim_due(saga, fingerprint, free, settings.lease);
        let claimed = claims.acquire(bounded_as("claim due sagas", claim)).await?;
        let is_full = claimed.len() == free;
        for claimed in claimed {
            self.shared.counters.taken.fetch_add(1, Ordering::Relaxed);
            let task = InstanceTask {
                shared: Arc::clone(&self.shared),
                engine: Arc::clone(&self.engine),
                slots: Arc::clone(&self.slots),
            };
            self.running.spawn(task.run(claimed, reserved.split(1)));
        }
        Ok(is_full)
    }

    /// A full worker does not call the store, so only its instances notice an outage.
    fn state_after_poll(&self) -> SagaWorkerState {
        match self.engine.store_waits.cause() {
            None => SagaWorkerState::Active,
            Some(cause) => SagaWorkerState::Failing {
                reason: format!("cannot save a saga's progress: {cause}"),
            },
        }
    }

    /// Rechecks the unreadable instances. Counts those that were started with an unregistered list
    /// of steps, and logs new ones.
    async fn report_stranded(&mut self) {
        let engine = &*self.engine;
        let saga = &*engine.saga;
        let recheck =
            engine.unreadable.recheck(&engine.store, |stored| engine.read_journal(stored).is_ok());
        if let Err(error) = recheck.await {
            tracing::warn!(saga, %error, "failed to recheck unreadable instances");
        }
        let known: Vec<&str> = engine.definitions().map(|known| &*known.fingerprint).collect();
        let list = || engine.store.with_unknown_steps(saga, &known, MAX_STRANDED);
        let stranded = match bounded_as("list instances with different steps", list).await {
            Ok(stranded) => stranded,
            // The report is only diagnostic, so its failure does not fail the poll.
            Err(error) => {
                tracing::warn!(saga, %error, "failed to list instances with different steps");
                return;
            }
        };
        for stored in stranded.iter().filter(|stored| !self.stranded.contains(&stored.key)) {
            tracing::warn!("{}", engine.describe_mismatch(stored));
        }
        self.shared.counters.other_steps.store(stranded.len() as u64, Ordering::Relaxed);
        self.stranded = stranded.into_iter().map(|stored| stored.key).collect();
    }

    /// Sleeps for `delay`, or until an instance ends or the worker closes.
    async fn wait(&mut self, delay: Duration) {
        tokio::select! {
            () = self.shared.lifecycle.closing.cancelled() => {}
            () = sleep(delay) => {}
            Some(_) = self.running.join_next() => {}
        }
    }

    fn on_poll_failure(&self, error: &Error) {
        let saga = &*self.engine.saga;
        if matches!(*self.shared.state.borrow(), SagaWorkerState::Failing { .. }) {
            tracing::debug!(saga, %error, "polling the saga store failed again");
        } else {
            tracing::warn!(
                saga, %error,
                "polling the saga store failed; retrying with exponential backoff up to \
                 {MAX_BACKOFF:?}"
            );
        }
        self.shared.set_state(SagaWorkerState::Failing { reason: error.to_string() });
    }
}

/// The task that runs one claimed instance.
struct InstanceTask<S> {
    shared: Arc<Shared>,
    engine: Arc<Engine<S>>,
    slots: Arc<Semaphore>,
}

impl<S: SagaStore> InstanceTask<S> {
    /// Runs the instance in a span, and counts its result.
    async fn run(self, claimed: Acquired, slot: Option<OwnedSemaphorePermit>) {
        let saga = &self.engine.saga;
        let counters = &self.shared.counters;
        let key = claimed.stored.key.clone();
        let span = tracing::info_span!("saga", saga = %saga, id = key::id_or_key(saga, &key));
        let counter = match self.run_claimed(claimed, slot).instrument(span).await {
            Ok(RunResult::Suspended | RunResult::Halted(_)) => return,
            Ok(RunResult::LeaseLost) => &counters.lost,
            Ok(RunResult::Finished(SagaStatus::Completed, _)) => &counters.completed,
            Ok(RunResult::Finished(SagaStatus::Unresolved, _)) => &counters.unresolved,
            Ok(RunResult::Finished(..)) => &counters.compensated,
            Err(error) => {
                tracing::warn!(key, %error, "failed to resume a saga");
                &counters.failed
            }
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Runs the instance. One that is suspected of crashing the process first takes every slot.
    async fn run_claimed(
        &self,
        claimed: Acquired,
        mut slot: Option<OwnedSemaphorePermit>,
    ) -> Result<RunResult> {
        let lifecycle = &self.shared.lifecycle;
        let mut instance = LeasedInstance::open(&self.engine, claimed).await?;
        if let Some(traceparent) = &instance.journal.traceparent {
            saga_trace::link_to(traceparent);
        }
        if let Some(action) = suspect_action(&instance) {
            let keep = SagaNext::Keep(instance.definition.settings.lease);
            // Saved with no attempt in progress, so that a crash during the wait is not counted.
            if !instance.checkpoint(keep).await? {
                return Ok(RunResult::LeaseLost);
            }
            drop(slot.take());
            let all = u32::try_from(self.shared.settings.concurrency).unwrap_or(MAX_CONCURRENCY);
            let acquire_all = Arc::clone(&self.slots).acquire_many_owned(all);
            let acquire_all = instance.while_renewing(Fencing::Fenced, acquire_all);
            slot = tokio::select! {
                acquired = acquire_all => match acquired {
                    Some(permits) => permits.ok(),
                    None => return Ok(RunResult::LeaseLost),
                },
                () = lifecycle.closing.cancelled() => None,
            };
            if slot.is_some() && !lifecycle.is_closing() {
                instance.start_attempt(action);
                if !instance.checkpoint(keep).await? {
                    return Ok(RunResult::LeaseLost);
                }
            }
        }
        let _slot = slot;
        Runner { instance, budget: RetryBudget::Unbounded, stop: &lifecycle.closing }.run().await
    }
}

/// The next action, if it may be the cause of repeated crashes. A crash counts against every
/// instance in the process, so a suspect runs alone to keep the others below `max_crashes`.
fn suspect_action<S: SagaStore>(instance: &LeasedInstance<'_, S>) -> Option<NextAction> {
    let action = instance.next_action()?;
    let crashed = instance.journal.attempts(action).crashed;
    let max_crashes = instance.definition.settings.max_crashes;
    let is_suspect =
        crashed >= SUSPECT_CRASHES.min(max_crashes) && (1..=max_crashes).contains(&crashed);
    (is_suspect && !matches!(action, NextAction::AwaitReply(_))).then_some(action)
}
