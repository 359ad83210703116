//! How a durable saga is declared.

use std::{fmt, marker::PhantomData, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    SagaStore, StepContext, TransactionalSagaStore,
    engine::Settings,
    step_builder::{DurableStepBuilder, Parts},
    work,
};
use crate::{error::HandlerError, outbox::OutboxRecord};

const LEASE: Duration = Duration::from_secs(60);
/// Shorter ones would be renewed all the time.
const SHORTEST_LEASE: Duration = Duration::from_millis(50);
const LONGEST_LEASE: Duration = Duration::from_secs(24 * 60 * 60);
const MAX_CRASHES: u32 = 5;

/// A builder for a durable saga with input `In`, returned by
/// [`Saga::durable`](crate::Saga::durable).
#[must_use = "add steps and call `build` to create the saga"]
pub struct DurableSagaBuilder<In, S> {
    parts: Parts<S>,
    input: PhantomData<fn(In)>,
}

impl<In, S: SagaStore> DurableSagaBuilder<In, S> {
    pub(in crate::saga) fn new(saga: String, store: S) -> Self {
        let settings = Settings { lease: LEASE, deadline: None, max_crashes: MAX_CRASHES };
        let parts = Parts { saga, store, settings, steps: Vec::new() };
        Self { parts, input: PhantomData }
    }

    /// Sets the lease duration, which is how long a crash delays an instance before another process
    /// takes over. The lease is renewed while a step runs. Default 60 seconds, clamped to between
    /// 50 milliseconds and one day.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.parts.settings.lease = lease.clamp(SHORTEST_LEASE, LONGEST_LEASE);
        self
    }

    /// Limits the total time for an instance's steps, from its creation on the store's clock. At
    /// the deadline, the current step fails and compensation starts. Compensation has no deadline.
    /// The deadline is stored and survives a crash. Default: none.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.parts.settings.deadline = Some(deadline);
        self
    }

    /// Sets how many times a step or compensation is rerun after a crash, independently of its
    /// retry policy. Beyond that it fails, which prevents a crash loop. Default 5.
    ///
    /// An expired lease counts as a crash.
    pub fn max_crashes(mut self, crashes: u32) -> Self {
        self.parts.settings.max_crashes = crashes;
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
        Fut: Future<Output = Result<N, HandlerError>> + Send + 'static,
    {
        self.parts.then(name.into(), work::local(function))
    }

    /// Adds a first step that runs in a transaction. See
    /// [`DurableStepBuilder::step_in_transaction`].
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
        Fut: Future<Output = Result<(N, S::Transaction), HandlerError>> + Send + 'static,
    {
        self.parts.then(name.into(), work::in_transaction(function))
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
        Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
    {
        self.parts.then_replied(name.into(), work::message(function))
    }
}

impl<In, S> fmt::Debug for DurableSagaBuilder<In, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableSagaBuilder")
            .field("name", &self.parts.saga)
            .field("settings", &self.parts.settings)
            .finish_non_exhaustive()
    }
}
