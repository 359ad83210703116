//! The public handle of a durable saga.

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::reply::{self, Reply, ReplyOutcome};
use crate::saga::durable::{
    engine::{
        Engine,
        claims::Acquired,
        lease::LeasedInstance,
        result,
        retry_budget::RetryBudget,
        runner::{RunResult, Runner},
    },
    instances::SagaInstances,
    journal::Journal,
    store::{NewSaga, SagaStore, key, transaction::JoinsTransaction},
    worker::SagaWorkerBuilder,
};
use crate::{
    codec::to_json,
    envelope::Envelope,
    error::{Error, ErrorKind, Result},
    runtime::store_call::bounded_as,
    saga::result::SagaResult,
    telemetry::saga_trace,
};

/// The range of the doubling interval at which `run` polls an instance that it does not hold.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A saga with input `In` and output `Out` whose instances are persisted and survive a crash. Steps
/// run in order. If one fails, the completed steps are compensated in reverse order.
///
/// Steps, compensations and in-doubt failures work as in [`Saga`](crate::Saga), with these
/// differences:
///
/// - **Progress is saved after each step**, under a lease. Three local steps cost four statements.
///   Step inputs and outputs are stored as JSON.
/// - **Any process can resume an instance.** A [`worker`](Self::worker) claims instances that are
///   new, are due for a retry, have a reply or have an expired lease. Only one process holds an
///   instance at a time.
/// - **A step [in another system](crate::saga::DurableStepBuilder::external_step) runs at least once.**
///   Use the [`StepContext`] to make it idempotent. A step [in a
///   transaction](crate::saga::DurableStepBuilder::transactional_step) takes effect exactly once.
/// - **A step can run in another service.** It sends [a
///   message](crate::saga::DurableStepBuilder::message_step), and [the reply](Self::route_reply) resumes
///   the instance.
/// - **A step can [wait](crate::saga::DurableStepBuilder::wait_until)** for a webhook or a person, until
///   you [`notify`](Self::notify) it.
/// - **You can [`cancel`](Self::cancel) an instance** until it has completed or reached its
///   [pivot](crate::saga::DurableStepBuilder::pivot), the step that cannot be undone.
/// - **A [hook](crate::saga::DurableSagaBuilder::on_failure) tells you** that an instance has failed.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::{Saga, saga::{MemorySagaStore, StepContext}};
///
/// async fn book_flight(city: String, step: StepContext) -> anyhow::Result<String> {
///     // The airline deduplicates bookings by this key.
///     Ok(format!("flight to {city}, booked as {}", step.key()))
/// }
/// async fn book_hotel(flight: String, _: StepContext) -> anyhow::Result<String> {
///     Ok(format!("{flight}, and a room"))
/// }
/// async fn cancel(_: String, step: StepContext) -> anyhow::Result<()> {
///     Ok(println!("cancelling {}, if it exists", step.key()))
/// }
///
/// let store = MemorySagaStore::new(); // acemq_sql::SqlSagaStore outside of tests
/// let booking = Saga::durable("booking", store)
///     .external_step("flight", book_flight, cancel)
///     .external_step("hotel", book_hotel, cancel)
///     .build()?;
/// let worker = booking.worker().start(); // resumes instances after a crash
///
/// let result = booking.run("trip-1", &"Lima".to_owned()).await?;
/// assert_eq!(
///     result.output().map(String::as_str),
///     Some("flight to Lima, booked as booking/trip-1/flight, and a room")
/// );
/// worker.close().await?;
/// # Ok(()) }
/// ```
///
/// [`StepContext`]: crate::saga::StepContext
///
/// **An instance is tied to its list of steps.** If you add, remove, rename or reorder steps, keep the
/// saga's name, and register the old list with [`with_earlier`](crate::saga::DurableSagaBuilder::with_earlier).
/// Without it, workers skip the old instances and report degraded health. If a changed type
/// cannot decode a stored input or output, the instance is
/// [stranded](crate::saga::SagaInstance::stranded) until a release can, and health is degraded too.
///
/// Cloning it is cheap.
pub struct DurableSaga<In, Out, S> {
    pub(crate) engine: Arc<Engine<S>>,
    types: PhantomData<fn(In) -> Out>,
}

/// Whether [`DurableSaga::begin`] or [`DurableSaga::start`] created an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "an existing instance keeps its original input"]
#[expect(clippy::exhaustive_enums, reason = "an instance either is new or exists")]
pub enum SagaBegun {
    /// An instance with this id already exists and keeps its original input.
    AlreadyThere,
    /// The instance was created.
    New,
}

impl<In, Out, S: SagaStore> DurableSaga<In, Out, S> {
    pub(crate) fn new(engine: Engine<S>) -> Self {
        Self { engine: Arc::new(engine), types: PhantomData }
    }

    /// The saga's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.engine.saga
    }

    /// The step names of new instances, in order.
    pub fn steps(&self) -> impl Iterator<Item = &str> {
        self.engine.newest.step_names()
    }

    /// Creates an instance and runs it to completion. Workers may take over after a wait or a lost
    /// lease. If the id already exists, this joins that instance, returns its result and ignores
    /// `input`. For a saga that may wait long, use [`begin`](Self::begin) instead.
    ///
    /// # Errors
    /// - A store error, such as [`ErrorKind::Store`] during an outage. Retrying with the same id is
    ///   always safe. A step whose outcome was not saved runs again, as after a crash.
    /// - [`ErrorKind::Halted`] if the instance has halted, at or after its
    ///   [pivot](crate::saga::DurableStepBuilder::pivot). Nothing was undone.
    /// - A transient [`ErrorKind::Conflict`] if the instance is unfinished, and this process lacks its
    ///   list of steps, as in a rolling deploy.
    /// - [`ErrorKind::Decode`] if its stored state is unreadable, or if it is
    ///   [stranded](crate::saga::SagaInstance::stranded).
    /// - [`ErrorKind::Encode`] if `input` cannot be encoded as JSON.
    /// - [`ErrorKind::Config`] or [`ErrorKind::TooLarge`] for an invalid id.
    ///
    /// # Cancellation
    /// Dropping the future cancels the current step without compensating. A worker resumes from the
    /// last saved state when the lease expires.
    pub async fn run(&self, id: &str, input: &In) -> Result<SagaResult<Out>>
    where
        In: Serialize,
        Out: DeserializeOwned,
    {
        let engine = &*self.engine;
        let new = self.new_saga(id, input, Journal::with_first_attempt)?;
        let claimed_at = Instant::now();
        let inserted =
            bounded_as("begin a saga", || engine.store.insert(&new, engine.newest.settings.lease));
        let inserted = inserted.await.map_err(|error| {
            let text = format!(
                "cannot begin saga {}: the instance may or may not have been created; run the same \
                 id again: {error}",
                new.key
            );
            Error::new(error.kind(), text).with_source(error)
        })?;
        if inserted.is_none() {
            tracing::info!(saga = %engine.saga, id, "saga instance already exists; joining it");
        }
        let claimed = inserted.and_then(|claimed| engine.claims.receive(claimed, claimed_at));
        let journal = Box::pin(self.join(&new.key, claimed)).await?;
        result::from_journal(&engine.saga, &new.key, &journal)
    }

    /// Waits until the instance has finished or halted, and runs it whenever it can be claimed.
    async fn join(&self, key: &str, mut claimed: Option<Acquired>) -> Result<Box<Journal>> {
        let engine = &*self.engine;
        let budget = RetryBudget::For(engine.newest.settings.lease);
        let never_cancelled = CancellationToken::new();
        let mut changes = engine.signal.watch(key);
        let mut interval = MIN_POLL_INTERVAL;
        loop {
            if let Some(claimed) = claimed.take() {
                let run = async {
                    let instance = LeasedInstance::open(engine, claimed).await?;
                    Runner { instance, budget, stop: &never_cancelled }.run().await
                };
                match run.await {
                    Ok(RunResult::Finished(_, journal) | RunResult::Halted(journal)) => {
                        return Ok(journal);
                    }
                    Ok(RunResult::LeaseLost | RunResult::Suspended) => interval = MIN_POLL_INTERVAL,
                    Err(error) => return Err(with_recovery_hint(key, error)),
                }
            }
            changes.wait(interval).await;
            interval = (interval * 2).min(MAX_POLL_INTERVAL);
            let found = budget.retry("load a saga", || engine.store.find(key)).await;
            let Some(stored) = found.map_err(|error| with_recovery_hint(key, error))? else {
                let text =
                    format!("cannot run saga {key}: the instance was removed from the store");
                return Err(Error::new(ErrorKind::NotFound, text));
            };
            if stored.status.is_over() {
                return engine.read_journal(&stored).map(Box::new);
            }
            let definition = engine.require_definition(&stored)?;
            let journal = engine.read_journal(&stored)?;
            if journal.halted {
                return Ok(Box::new(journal));
            }
            if !stored.is_held && stored.due_at.is_some_and(|due| due <= stored.read_at) {
                let lease = definition.settings.lease;
                let claim = || engine.claims.acquire(engine.store.claim(key, &stored.steps, lease));
                let acquired = budget.retry("claim a saga", claim).await;
                claimed = acquired.map_err(|error| with_recovery_hint(key, error))?.pop();
            }
        }
    }

    /// Creates an instance in the caller's transaction. If that commits, a [`worker`](Self::worker)
    /// runs it. Call [`wake`](Self::wake) after the commit to start immediately; otherwise the
    /// worker finds it by polling with a short backoff.
    ///
    /// Passing a pool or a plain connection is a compile error.
    ///
    /// # Errors
    /// See [`run`](Self::run). Roll back after a store error.
    ///
    /// # Cancellation
    /// If the future is dropped, the instance may have been written. Roll back or call it again.
    pub async fn begin<T>(&self, transaction: &mut T, id: &str, input: &In) -> Result<SagaBegun>
    where
        In: Serialize,
        S: JoinsTransaction<T>,
    {
        let new = self.new_saga(id, input, |journal| journal)?;
        let is_new = self.engine.store.insert_in(transaction, &new).await?;
        Ok(self.on_inserted(is_new))
    }

    /// Creates an instance for a [`worker`](Self::worker) to run.
    ///
    /// # Errors
    /// See [`run`](Self::run).
    pub async fn start(&self, id: &str, input: &In) -> Result<SagaBegun>
    where
        In: Serialize,
    {
        let new = self.new_saga(id, input, |journal| journal)?;
        let inserted =
            bounded_as("begin a saga", || self.engine.store.insert(&new, Duration::ZERO));
        Ok(self.on_inserted(inserted.await?.is_some()))
    }

    fn on_inserted(&self, is_new: bool) -> SagaBegun {
        self.engine.signal.may_be_due_soon();
        if is_new { SagaBegun::New } else { SagaBegun::AlreadyThere }
    }

    /// Makes this process's worker poll immediately. Call it after committing a change to an
    /// instance.
    pub fn wake(&self) {
        self.engine.signal.wake();
    }

    /// Creates a builder for a worker that runs new, due and abandoned instances.
    pub fn worker(&self) -> SagaWorkerBuilder<S> {
        SagaWorkerBuilder::new(Arc::clone(&self.engine))
    }

    /// Lists and resolves this saga's instances.
    #[must_use]
    pub fn instances(&self) -> SagaInstances<'_, S> {
        SagaInstances::with_signal(&self.engine.saga, &self.engine.store, &self.engine.signal)
    }

    /// Extracts the instance id from a message's correlation id. Returns `None` if the message does
    /// not belong to this saga.
    #[doc(hidden)]
    #[must_use]
    pub fn id_in<'e>(&self, envelope: &'e Envelope) -> Option<&'e str> {
        key::id_in(&self.engine.saga, envelope.correlation_id())
    }

    /// Completes a waiting message step with `reply` as its output. It is safe to call repeatedly
    /// and from several processes: the first reply wins.
    ///
    /// # Errors
    /// - [`ErrorKind::Timeout`] if the instance stayed leased for a second or two. Give the reply
    ///   consumer a retry policy that outlasts the lease.
    /// - [`ErrorKind::Config`] if `step` is not a message step.
    /// - [`ErrorKind::Decode`] if the reply has the wrong type or the stored state is unreadable.
    /// - [`ErrorKind::Conflict`] if the instance is unfinished and has a different list of steps.
    /// - Any store error.
    #[doc(hidden)]
    pub async fn reply<R>(&self, id: &str, step: &str, reply: &R) -> Result<ReplyOutcome>
    where
        R: Serialize + ?Sized,
    {
        reply::apply(&self.engine, id, step, Reply::Output(to_json(reply)?)).await
    }

    /// Reports that a waiting message step failed without taking effect. The step is not retried.
    ///
    /// # Errors
    /// See [`reply`](Self::reply).
    #[doc(hidden)]
    pub async fn reply_failed(
        &self,
        id: &str,
        step: &str,
        reason: impl Into<String>,
    ) -> Result<ReplyOutcome> {
        reply::apply(&self.engine, id, step, Reply::Failed(reason.into())).await
    }

    fn new_saga(
        &self,
        id: &str,
        input: &In,
        prepare: impl FnOnce(Journal) -> Journal,
    ) -> Result<NewSaga>
    where
        In: Serialize,
    {
        let key = key::of(&self.engine.saga, id)?;
        let definition = &self.engine.newest;
        let mut journal = definition.new_journal(to_json(input)?);
        journal.traceparent = saga_trace::current();
        Ok(NewSaga {
            key,
            saga: self.engine.saga.to_string(),
            steps: definition.fingerprint.clone(),
            state: prepare(journal).to_json(),
            deadline: definition.settings.deadline,
        })
    }
}

impl<In, Out, S> Clone for DurableSaga<In, Out, S> {
    fn clone(&self) -> Self {
        Self { engine: Arc::clone(&self.engine), types: PhantomData }
    }
}

impl<In, Out, S> fmt::Debug for DurableSaga<In, Out, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps: Vec<&str> = self.engine.newest.step_names().collect();
        f.debug_struct("DurableSaga")
            .field("name", &self.engine.saga)
            .field("steps", &steps)
            .field("settings", &self.engine.newest.settings)
            .finish_non_exhaustive()
    }
}

/// Extends a transient store error with instructions for resuming the instance.
fn with_recovery_hint(key: &str, error: Error) -> Error {
    if !error.is_transient() {
        return error;
    }
    let text = format!(
        "cannot run saga {key}: the store is unavailable; run the same id again or let a \
         worker resume from the last saved state: {error}"
    );
    Error::new(error.kind(), text).with_source(error)
}
