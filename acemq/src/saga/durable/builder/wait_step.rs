//! Adds a step that waits for a condition.

use std::time::Duration;

use serde::{Serialize, de::DeserializeOwned};

use super::{
    Draft, DurableSagaBuilder, DurableStepBuilder,
    presets::{TransactionalStep, transactional},
};
use crate::saga::durable::{steps::step_fn, store::transaction::TransactionalSagaStore};
use crate::{error::HandlerError, util::clock::CENTURY};

impl<In, S, State> DurableSagaBuilder<In, S, State>
where
    In: DeserializeOwned + Send + 'static,
    S: TransactionalSagaStore,
    State: Send + Sync + 'static,
{
    /// Adds a first step that waits for a condition. See [`DurableStepBuilder::wait_until`].
    pub fn wait_until<N: Serialize + Send + 'static, E: Into<HandlerError>>(
        self,
        name: impl Into<String>,
        timeout: Duration,
        check: impl for<'a> TransactionalStep<'a, In, S::Transaction, Option<N>, E, State>,
    ) -> DurableStepBuilder<In, In, N, S, State> {
        add_wait(self.draft, name.into(), timeout, check)
    }
}

impl<In, Cur, N, S, State> DurableStepBuilder<In, Cur, N, S, State>
where
    S: TransactionalSagaStore,
    State: Send + Sync + 'static,
{
    /// Adds a step that waits until a condition on your own tables holds, such as the row of a
    /// webhook or an approval. A waiting instance holds no lease, task or connection.
    ///
    /// `check` is like a [`transactional_step`](Self::transactional_step) that returns an `Option`.
    /// `Some` commits and is the step's output. `None` rolls back and keeps waiting. A
    /// [fatal](crate::fatal) error fails the step, and other errors are retried.
    ///
    /// It runs when the step begins, after each [`notify`](crate::saga::DurableSaga::notify), and a last
    /// time after `timeout`. If that finds nothing, the step fails and the saga compensates, unless you
    /// add [`on_timeout`](Self::on_timeout). The timeout counts from the first check, on the store's
    /// clock, and is at most 100 years.
    pub fn wait_until<M: Serialize + Send + 'static, E: Into<HandlerError>>(
        self,
        name: impl Into<String>,
        timeout: Duration,
        check: impl for<'a> TransactionalStep<'a, N, S::Transaction, Option<M>, E, State>,
    ) -> DurableStepBuilder<In, N, M, S, State>
    where
        N: DeserializeOwned + Send + 'static,
    {
        add_wait(self.finish_step(), name.into(), timeout, check)
    }

    /// Lets a [waiting step](Self::wait_until) succeed when it times out. `function` runs like a
    /// [`transactional_step`](Self::transactional_step), receives the step's input, and returns its
    /// output. From the timeout on, [`notify`](crate::saga::DurableSaga::notify) returns
    /// [`TooLate`](crate::saga::NotifyOutcome::TooLate).
    ///
    /// It does not run at the saga's [`deadline`](DurableSagaBuilder::deadline).
    pub fn on_timeout<E: Into<HandlerError>>(
        mut self,
        function: impl for<'a> TransactionalStep<'a, Cur, S::Transaction, N, E, State>,
    ) -> Self
    where
        Cur: DeserializeOwned + Send + 'static,
        N: Serialize + Send + 'static,
    {
        self.latest.on_timeout = Some(transactional(&self.draft.state, function));
        self
    }
}

fn add_wait<In, Cur, N, S, State, E>(
    draft: Draft<S, State>,
    name: String,
    timeout: Duration,
    check: impl for<'a> TransactionalStep<'a, Cur, S::Transaction, Option<N>, E, State>,
) -> DurableStepBuilder<In, Cur, N, S, State>
where
    Cur: DeserializeOwned + Send + 'static,
    N: Serialize + Send + 'static,
    S: TransactionalSagaStore,
    State: Send + Sync + 'static,
    E: Into<HandlerError>,
{
    let action = step_fn::conditional(&draft.state, move |input, step, mut transaction| {
        let check = check.clone();
        async move {
            let output = check(input, step, &mut transaction).await.map_err(Into::into)?;
            Ok((output, transaction))
        }
    });
    let mut builder = draft.add_step(name, action).with_retries();
    builder.latest.wait_limit = Some(timeout.min(CENTURY));
    builder
}
