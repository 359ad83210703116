//! The builders of a durable saga.

use std::{collections::HashSet, fmt, marker::PhantomData, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    context::StepContext,
    engine::{Engine, Settings, Step},
    key,
    saga::DurableSaga,
    step_fn::{self, StepFn},
    store::SagaStore,
    transaction::TransactionalSagaStore,
};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    codec::from_json,
    error::{HandlerError, Result},
    outbox::OutboxRecord,
    retry::RetryPolicy,
    saga::step::{StepOptions, build_error},
};

const DEFAULT_LEASE: Duration = Duration::from_secs(60);
/// A shorter lease would need constant renewal.
const MIN_LEASE: Duration = Duration::from_millis(50);
const MAX_LEASE: Duration = Duration::from_secs(24 * 60 * 60);
const DEFAULT_MAX_CRASHES: u32 = 5;

/// A builder for a durable saga with input `In`, returned by
/// [`Saga::durable`](crate::Saga::durable).
#[must_use = "add steps and call `build` to create the saga"]
pub struct DurableSagaBuilder<In, S> {
    pub(super) draft: Draft<S>,
    input: PhantomData<fn(In)>,
}

impl<In, S: SagaStore> DurableSagaBuilder<In, S> {
    pub(crate) fn new(saga: String, store: S) -> Self {
        let settings =
            Settings { lease: DEFAULT_LEASE, deadline: None, max_crashes: DEFAULT_MAX_CRASHES };
        let draft = Draft { saga, store, settings, steps: Vec::new() };
        Self { draft, input: PhantomData }
    }

    /// Sets the lease duration, which is how long a crash delays an instance before another process
    /// takes over. The lease is renewed while a step runs. Default 60 seconds, clamped to between
    /// 50 milliseconds and one day.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.draft.settings.lease = lease.clamp(MIN_LEASE, MAX_LEASE);
        self
    }

    /// Limits the total time for an instance's steps, from its creation on the store's clock. At
    /// the deadline, the current step fails and compensation starts. Compensation has no deadline.
    /// The deadline is stored and survives a crash. Default: none.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.draft.settings.deadline = Some(deadline);
        self
    }

    /// Sets how many times a step or compensation is rerun after a crash, independently of its
    /// retry policy. Beyond that it fails, which prevents a crash loop. Default 5.
    ///
    /// An expired lease counts as a crash.
    pub fn max_crashes(mut self, crashes: u32) -> Self {
        self.draft.settings.max_crashes = crashes;
        self
    }

    /// Adds the first step: an `async fn(In, StepContext) -> Result<N, HandlerError>`, or a closure.
    /// See [`DurableStepBuilder::step`].
    pub fn step<N, F, Fut>(
        self,
        name: impl Into<String>,
        function: F,
    ) -> DurableStepBuilder<In, In, N, S>
    where
        In: DeserializeOwned,
        N: Serialize,
        F: Fn(In, StepContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = std::result::Result<N, HandlerError>> + Send + 'static,
    {
        self.draft.add_step(name.into(), step_fn::local(function))
    }

    /// See [`DurableStepBuilder::step_in_transaction`].
    #[doc(hidden)]
    pub fn step_in_transaction<N, F, Fut>(
        self,
        name: impl Into<String>,
        function: F,
    ) -> DurableStepBuilder<In, In, N, S>
    where
        In: DeserializeOwned + 'static,
        N: Serialize + Send + 'static,
        S: TransactionalSagaStore,
        F: Fn(In, StepContext, S::Transaction) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = std::result::Result<(N, S::Transaction), HandlerError>>
            + Send
            + 'static,
    {
        self.draft.add_step(name.into(), step_fn::transactional(function))
    }

    /// Adds the first step, which sends messages and waits for the reply. See
    /// [`DurableStepBuilder::step_by_message`].
    pub fn step_by_message<N, R, F, Fut>(
        self,
        name: impl Into<String>,
        function: F,
    ) -> DurableStepBuilder<In, In, N, S>
    where
        In: DeserializeOwned,
        N: DeserializeOwned,
        R: IntoIterator<Item = OutboxRecord>,
        F: Fn(In, StepContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = std::result::Result<R, HandlerError>> + Send + 'static,
    {
        self.draft.add_message_step(name.into(), step_fn::message(function))
    }
}

impl<In, S> fmt::Debug for DurableSagaBuilder<In, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableSagaBuilder")
            .field("name", &self.draft.saga)
            .field("settings", &self.draft.settings)
            .finish_non_exhaustive()
    }
}

/// Configures the latest step, which maps `Cur` to `N`, of a durable saga with input `In`. Returned
/// by [`DurableSagaBuilder::step`].
#[must_use = "call `build` to create the saga"]
pub struct DurableStepBuilder<In, Cur, N, S> {
    draft: Draft<S>,
    pub(super) latest: Step<S>,
    types: PhantomData<fn(In, Cur) -> N>,
}

impl<In, Cur, N, S: SagaStore> DurableStepBuilder<In, Cur, N, S> {
    /// Sets the compensation, which receives this step's output if a later step fails. It runs at
    /// least once. Steps without a compensation are skipped.
    ///
    /// A permanent failure is logged and leaves the instance
    /// [`Unresolved`](super::SagaStatus::Unresolved). The remaining compensations still run.
    pub fn compensate_with<F, Fut>(mut self, function: F) -> Self
    where
        N: DeserializeOwned,
        F: Fn(N, StepContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.latest.compensation = Some(step_fn::local(function));
        self
    }

    /// Like [`transactional_compensation`](Self::transactional_compensation), but the function
    /// owns and returns the transaction, and is not retried by default.
    #[doc(hidden)]
    pub fn compensate_in_transaction<F, Fut>(mut self, function: F) -> Self
    where
        N: DeserializeOwned + 'static,
        S: TransactionalSagaStore,
        F: Fn(N, StepContext, S::Transaction) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<((), S::Transaction), HandlerError>> + Send + 'static,
    {
        self.latest.compensation = Some(step_fn::transactional(function));
        self
    }

    /// Sets a compensation that adds messages to the outbox atomically with the saga's progress.
    /// The step then counts as compensated, without waiting for a reply.
    pub fn compensate_by_message<R, F, Fut>(mut self, function: F) -> Self
    where
        N: DeserializeOwned,
        R: IntoIterator<Item = OutboxRecord>,
        F: Fn(N, StepContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
    {
        self.latest.compensation = Some(step_fn::message(function));
        self
    }

    /// Sets a compensation for when this step fails with an unknown outcome, after a timeout,
    /// panic, crash, missing reply or [error in doubt](crate::in_doubt). It receives the step's
    /// input. See [`SagaStepBuilder::when_in_doubt`](crate::SagaStepBuilder::when_in_doubt).
    ///
    /// Without it, an in-doubt step leaves the instance
    /// [`Unresolved`](super::SagaStatus::Unresolved), unless it is an
    /// [`external_step`](Self::external_step).
    pub fn when_in_doubt<F, Fut>(mut self, function: F) -> Self
    where
        Cur: DeserializeOwned,
        F: Fn(Cur, StepContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.latest.in_doubt = Some(step_fn::local(function));
        self
    }

    /// Compensates an in-doubt step by sending messages. See [`when_in_doubt`](Self::when_in_doubt)
    /// and [`compensate_by_message`](Self::compensate_by_message).
    pub fn when_in_doubt_by_message<R, F, Fut>(mut self, function: F) -> Self
    where
        Cur: DeserializeOwned,
        R: IntoIterator<Item = OutboxRecord>,
        F: Fn(Cur, StepContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
    {
        self.latest.in_doubt = Some(step_fn::message(function));
        self
    }

    /// Treats every transient error of this step as [`in_doubt`](crate::in_doubt). The doubt is stored
    /// and survives a crash. See
    /// [`SagaStepBuilder::errors_in_doubt`](crate::SagaStepBuilder::errors_in_doubt).
    ///
    /// [`build`](Self::build) refuses it on a transactional or message step, whose errors leave no
    /// effect.
    #[doc(hidden)]
    pub fn errors_in_doubt(mut self) -> Self {
        self.latest.options.limits.errors_in_doubt = true;
        self
    }

    /// Sets the step's retry policy. Default: no retries, except for an
    /// [external](Self::external_step) or [transactional](Self::transactional_step) step.
    ///
    /// Delays are stored as due times, so they survive a crash and hold no lease.
    /// [`give_up_after`](RetryPolicy::give_up_after) counts from the first attempt. A
    /// [fatal](crate::fatal) error or a failure reply is not retried.
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.latest.options.limits.set_retry(policy);
        self
    }

    /// Sets the timeout after which an attempt fails. For a message step, this is the reply
    /// timeout. Default 30 seconds.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.latest.options.limits.timeout = limit;
        self
    }

    /// Sets the compensation's [retry policy](Self::retry). When it is exhausted, the step is
    /// unresolved. Default: no retries, except for an [external](Self::external_step) or
    /// [transactional](Self::transactional_step) step.
    pub fn compensation_retry(mut self, policy: RetryPolicy) -> Self {
        self.latest.options.compensation_limits.set_retry(policy);
        self
    }

    /// Sets the timeout per compensation attempt. Default 30 seconds.
    pub fn compensation_timeout(mut self, limit: Duration) -> Self {
        self.latest.options.compensation_limits.timeout = limit;
        self
    }

    /// Adds a step: an `async fn(N, StepContext) -> Result<M, HandlerError>` or a closure. Its
    /// input is the previous step's output. Both are stored as JSON.
    ///
    /// It suits a step without effects: it has no retries, and is rerun after a crash. For others,
    /// use [`external_step`](Self::external_step) or
    /// [`transactional_step`](Self::transactional_step).
    ///
    /// ```compile_fail,E0631
    /// # use acemq::{HandlerError, Saga, saga::{MemorySagaStore, StepContext}};
    /// async fn count(words: String, _: StepContext) -> Result<usize, HandlerError> {
    ///     Ok(words.len())
    /// }
    /// async fn print(words: String, _: StepContext) -> Result<(), HandlerError> {
    ///     Ok(println!("{words}"))
    /// }
    /// let store = MemorySagaStore::new();
    /// let _ = Saga::durable("words", store).step("count", count).step("print", print);
    /// ```
    pub fn step<M, F, Fut>(
        self,
        name: impl Into<String>,
        function: F,
    ) -> DurableStepBuilder<In, N, M, S>
    where
        N: DeserializeOwned,
        M: Serialize,
        F: Fn(N, StepContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<M, HandlerError>> + Send + 'static,
    {
        self.finish_step().add_step(name.into(), step_fn::local(function))
    }

    /// Like [`transactional_step`](Self::transactional_step), but the function owns and returns the
    /// transaction, and is not retried by default.
    #[doc(hidden)]
    pub fn step_in_transaction<M, F, Fut>(
        self,
        name: impl Into<String>,
        function: F,
    ) -> DurableStepBuilder<In, N, M, S>
    where
        N: DeserializeOwned + 'static,
        M: Serialize + Send + 'static,
        S: TransactionalSagaStore,
        F: Fn(N, StepContext, S::Transaction) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(M, S::Transaction), HandlerError>> + Send + 'static,
    {
        self.finish_step().add_step(name.into(), step_fn::transactional(function))
    }

    /// Adds a step performed by another service. The returned messages are added to the store's
    /// outbox atomically with the saga's progress. The instance then releases its lease and waits
    /// for an `M` from [`DurableSaga::reply`].
    ///
    /// Each message gets the correlation id `<saga>/<id>`, which replies propagate, and the step
    /// name in the `acemq-saga-step` header. Without a reply within the [`timeout`](Self::timeout),
    /// the attempt fails in doubt. A retry calls the function again, and a reply to any attempt is
    /// accepted.
    pub fn step_by_message<M, R, F, Fut>(
        self,
        name: impl Into<String>,
        function: F,
    ) -> DurableStepBuilder<In, N, M, S>
    where
        N: DeserializeOwned,
        M: DeserializeOwned,
        R: IntoIterator<Item = OutboxRecord>,
        F: Fn(N, StepContext) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
    {
        self.finish_step().add_message_step(name.into(), step_fn::message(function))
    }

    /// Builds the saga, which can run any number of instances.
    ///
    /// Logs a warning for each plain step or compensation without a retry policy. Set
    /// [`RetryPolicy::none`] where that is intended.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] for an empty saga or step name, a saga name with a slash or over 100
    /// bytes, duplicate step names, a zero timeout or deadline, an invalid retry policy, or a
    /// message step on a store without an outbox.
    pub fn build(self) -> Result<DurableSaga<In, N, S>> {
        let draft = self.finish_step();
        draft.validate()?;
        draft.steps.iter().for_each(|step| warn_without_retries(&draft.saga, step));
        let Draft { saga, store, settings, steps } = draft;
        Ok(DurableSaga::new(Engine::new(saga, store, settings, steps)))
    }

    pub(super) fn finish_step(self) -> Draft<S> {
        let Self { mut draft, latest, .. } = self;
        draft.steps.push(latest);
        draft
    }
}

impl<In, Cur, N, S> fmt::Debug for DurableStepBuilder<In, Cur, N, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableStepBuilder")
            .field("name", &self.draft.saga)
            .field("step", &self.latest.options)
            .finish_non_exhaustive()
    }
}

/// The settings and steps declared so far.
pub(super) struct Draft<S> {
    saga: String,
    store: S,
    settings: Settings,
    steps: Vec<Step<S>>,
}

impl<S: SagaStore> Draft<S> {
    pub(super) fn add_step<In, Cur, N>(
        self,
        name: String,
        action: StepFn<S>,
    ) -> DurableStepBuilder<In, Cur, N, S> {
        let latest = Step {
            options: StepOptions::new(name),
            action,
            compensation: None,
            in_doubt: None,
            undo: None,
            check_reply: None,
        };
        DurableStepBuilder { draft: self, latest, types: PhantomData }
    }

    fn add_message_step<In, Cur, N: DeserializeOwned>(
        self,
        name: String,
        action: StepFn<S>,
    ) -> DurableStepBuilder<In, Cur, N, S> {
        let mut builder = self.add_step(name, action);
        builder.latest.check_reply = Some(|reply| from_json::<N>(reply).map(drop));
        builder
    }

    fn validate(&self) -> Result<()> {
        let saga = &self.saga;
        if saga.is_empty() {
            return Err(build_error(saga, "the saga name is empty"));
        }
        if let Some(reason) = key::name_error(saga) {
            return Err(build_error(saga, &reason));
        }
        if self.settings.deadline.is_some_and(|deadline| deadline.is_zero()) {
            return Err(build_error(saga, "the deadline must be greater than zero"));
        }
        let mut seen = HashSet::new();
        for step in &self.steps {
            let options = &step.options;
            options.validate(saga)?;
            if !seen.insert(&*options.name) {
                let reason = format!("duplicate step name \"{}\"", options.name);
                return Err(build_error(saga, &reason));
            }
            if options.limits.errors_in_doubt && step.action.is_fenced() {
                let reason = format!(
                    "step \"{}\" commits with the saga's progress, so `errors_in_doubt` does not \
                     apply; call other systems from an `external_step` or a plain `step`",
                    options.name
                );
                return Err(build_error(saga, &reason));
            }
            if step.sends_messages() && !self.store.sends() {
                let reason = format!(
                    "step \"{}\" sends messages but the store has no outbox; set one with `outbox`",
                    options.name
                );
                return Err(build_error(saga, &reason));
            }
        }
        Ok(())
    }
}

/// A function outside a transaction usually calls another system, which fails now and then.
fn warn_without_retries<S>(saga: &str, step: &Step<S>) {
    let Step { options, action, compensation, in_doubt, .. } = step;
    if !action.is_fenced() && !options.limits.is_retry_set {
        tracing::warn!(
            %saga, step = %options.name,
            "the step has no retry policy, so one transient error fails the saga; use \
             `external_step`, or set `retry`, with `RetryPolicy::none()` if that is intended"
        );
    }
    let calls_out = compensation.iter().chain(in_doubt).any(|undo| !undo.is_fenced());
    if calls_out && !options.compensation_limits.is_retry_set {
        tracing::warn!(
            %saga, step = %options.name,
            "the compensation has no retry policy, so one transient error leaves the saga \
             unresolved; set `compensation_retry`, with `RetryPolicy::none()` if that is intended"
        );
    }
}
