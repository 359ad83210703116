//! The builders of a durable saga.

use std::{collections::HashSet, fmt, marker::PhantomData, sync::Arc, time::Duration};

use serde::de::DeserializeOwned;

use super::{
    engine::{Engine, Settings, Step},
    key,
    saga::DurableSaga,
    step_fn::StepFn,
    store::SagaStore,
};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    codec::from_json,
    error::Result,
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
pub struct DurableSagaBuilder<In, S, State = ()> {
    pub(super) draft: Draft<S, State>,
    input: PhantomData<fn(In)>,
}

impl<In, S: SagaStore> DurableSagaBuilder<In, S> {
    pub(crate) fn new(saga: String, store: S) -> Self {
        let settings =
            Settings { lease: DEFAULT_LEASE, deadline: None, max_crashes: DEFAULT_MAX_CRASHES };
        let draft = Draft { saga, store, settings, steps: Vec::new(), state: Arc::new(()) };
        Self { draft, input: PhantomData }
    }

    /// Shares `state`, such as an HTTP client or an outbox, with every step and compensation. They
    /// take a [`StepContext<State>`](super::StepContext), and call
    /// [`state`](super::StepContext::state).
    ///
    /// ```
    /// use acemq::{Saga, saga::{MemorySagaStore, StepContext}};
    ///
    /// struct Bank {
    ///     url: String,
    /// }
    ///
    /// async fn charge(cents: u32, step: StepContext<Bank>) -> anyhow::Result<()> {
    ///     Ok(println!("POST {}/charges/{}: {cents}", step.state().url, step.key()))
    /// }
    ///
    /// async fn refund(_cents: u32, step: StepContext<Bank>) -> anyhow::Result<()> {
    ///     Ok(println!("DELETE {}/charges/{}", step.state().url, step.key()))
    /// }
    ///
    /// let payment = Saga::durable("payment", MemorySagaStore::new())
    ///     .with_state(Bank { url: "https://bank.example".to_owned() })
    ///     .external_step("charge", charge, refund)
    ///     .build()?;
    /// # Ok::<_, acemq::Error>(())
    /// ```
    pub fn with_state<State: Send + Sync + 'static>(
        self,
        state: State,
    ) -> DurableSagaBuilder<In, S, State> {
        let Draft { saga, store, settings, steps, .. } = self.draft;
        let draft = Draft { saga, store, settings, steps, state: Arc::new(state) };
        DurableSagaBuilder { draft, input: PhantomData }
    }
}

impl<In, S: SagaStore, State> DurableSagaBuilder<In, S, State> {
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
}

impl<In, S, State> fmt::Debug for DurableSagaBuilder<In, S, State> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableSagaBuilder")
            .field("name", &self.draft.saga)
            .field("settings", &self.draft.settings)
            .finish_non_exhaustive()
    }
}

/// Configures the latest step, which maps `Cur` to `N`, of a durable saga with input `In`, and adds
/// the next one.
#[must_use = "call `build` to create the saga"]
pub struct DurableStepBuilder<In, Cur, N, S, State = ()> {
    pub(super) draft: Draft<S, State>,
    pub(super) latest: Step<S>,
    types: PhantomData<fn(In, Cur) -> N>,
}

impl<In, Cur, N, S: SagaStore, State> DurableStepBuilder<In, Cur, N, S, State> {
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

    /// Sets the step's retry policy. Default: 10 attempts in about 4 minutes, or one for a
    /// [message step](Self::message_step).
    ///
    /// Delays are stored as due times, so they survive a crash and hold no lease.
    /// [`give_up_after`](RetryPolicy::give_up_after) counts from the first attempt. A
    /// [fatal](crate::fatal) error or a failure reply is not retried.
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.latest.options.limits.set_retry(policy);
        self
    }

    /// Sets the timeout after which an attempt fails. For a message step, this is the reply
    /// timeout. For a [waiting step](Self::wait_until), it limits each check. Default 30 seconds.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.latest.options.limits.timeout = limit;
        self
    }

    /// Sets the compensation's [retry policy](Self::retry). When it is exhausted, the step is
    /// unresolved. Default: 20 attempts in about 2 hours.
    pub fn compensation_retry(mut self, policy: RetryPolicy) -> Self {
        self.latest.options.compensation_limits.set_retry(policy);
        self
    }

    /// Sets the timeout per compensation attempt. Default 30 seconds.
    pub fn compensation_timeout(mut self, limit: Duration) -> Self {
        self.latest.options.compensation_limits.timeout = limit;
        self
    }

    /// Builds the saga, which can run any number of instances.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] for an empty saga or step name, a saga name with a slash or over 100
    /// bytes, duplicate step names, a zero timeout or deadline, an invalid retry policy, a message
    /// step on a store without an outbox, or [`on_timeout`](Self::on_timeout) on a step that does not
    /// wait.
    pub fn build(self) -> Result<DurableSaga<In, N, S>> {
        let draft = self.finish_step();
        draft.validate()?;
        draft.steps.iter().for_each(|step| warn_without_retries(&draft.saga, step));
        let Draft { saga, store, settings, steps, .. } = draft;
        Ok(DurableSaga::new(Engine::new(saga, store, settings, steps)))
    }

    pub(super) fn finish_step(self) -> Draft<S, State> {
        let Self { mut draft, latest, .. } = self;
        draft.steps.push(latest);
        draft
    }
}

impl<In, Cur, N, S, State> fmt::Debug for DurableStepBuilder<In, Cur, N, S, State> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableStepBuilder")
            .field("name", &self.draft.saga)
            .field("step", &self.latest.options)
            .finish_non_exhaustive()
    }
}

/// The settings and steps declared so far.
pub(super) struct Draft<S, State> {
    saga: String,
    store: S,
    settings: Settings,
    steps: Vec<Step<S>>,
    pub(super) state: Arc<State>,
}

impl<S: SagaStore, State> Draft<S, State> {
    pub(super) fn add_step<In, Cur, N>(
        self,
        name: String,
        action: StepFn<S>,
    ) -> DurableStepBuilder<In, Cur, N, S, State> {
        let latest = Step {
            options: StepOptions::new(name),
            action,
            compensation: None,
            in_doubt: None,
            undo: None,
            check_reply: None,
            wait_limit: None,
            on_timeout: None,
        };
        DurableStepBuilder { draft: self, latest, types: PhantomData }
    }

    pub(super) fn add_message_step<In, Cur, N: DeserializeOwned>(
        self,
        name: String,
        action: StepFn<S>,
    ) -> DurableStepBuilder<In, Cur, N, S, State> {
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
                     apply; call other systems from an `external_step`",
                    options.name
                );
                return Err(build_error(saga, &reason));
            }
            if step.wait_limit.is_some_and(|limit| limit.is_zero()) {
                let reason =
                    format!("the wait of step \"{}\" must be longer than zero", options.name);
                return Err(build_error(saga, &reason));
            }
            if step.on_timeout.is_some() && step.wait_limit.is_none() {
                let reason = format!(
                    "step \"{}\" does not wait; call `on_timeout` directly after `wait_until`",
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
