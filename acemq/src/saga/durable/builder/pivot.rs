//! The point of no return, and the steps that need no undo because of it.

use serde::{Serialize, de::DeserializeOwned};

use super::{
    DurableSagaBuilder, DurableStepBuilder, Latest,
    message_step::{MessageStep, add_message_action},
    presets::external,
};
use crate::error::HandlerError;
use crate::saga::durable::{steps::context::StepContext, store::SagaStore};

impl<In, Cur, N, S: SagaStore, State> DurableStepBuilder<In, Cur, N, S, State> {
    /// Marks the latest step as the *pivot*: the first step that cannot be undone, such as handing a
    /// parcel to the courier. Once it may have happened, the saga only moves forward.
    ///
    /// | the pivot | a failure | [`cancel`](crate::saga::DurableSaga::cancel) |
    /// |---|---|---|
    /// | has not begun, or is definitely refused | compensates the earlier steps | is accepted |
    /// | has begun its call, has sent its message, or is in doubt | halts | fails with [`InDoubt`](crate::ErrorKind::InDoubt) |
    /// | has succeeded | halts | returns [`AlreadyCompleted`](crate::saga::CancelOutcome::AlreadyCompleted) |
    ///
    /// From the pivot on, steps are retried without limit unless you set [`retry`](Self::retry), so an
    /// outage only delays them. A [fatal](crate::fatal) error, too many crashes, or the timeout of a
    /// wait or a reply *halts* the instance. Nothing is undone, and it is
    /// [reported](crate::saga::SagaInstance::is_halted) until an operator
    /// [resumes](crate::saga::SagaInstances::resume) it, or its event or reply arrives.
    ///
    /// One failed call leaves the pivot in doubt, so a `fatal` error after it halts the instance too.
    /// If the refusal covers the earlier calls, return [`ruled_out`](crate::ruled_out) to compensate.
    ///
    /// The pivot and the later steps have no compensation. Add those in other systems with
    /// [`external_action`](Self::external_action) or [`message_action`](Self::message_action).
    /// [`build`](Self::build) refuses a compensation there, a second pivot, and a waiting step as the
    /// pivot.
    ///
    /// The mark changes the list of steps: see [`with_earlier`](DurableSagaBuilder::with_earlier).
    ///
    /// ```
    /// use acemq::{Saga, saga::{MemorySagaStore, StepContext}};
    /// # async fn charge(order: u32, _: StepContext) -> anyhow::Result<u32> { Ok(order) }
    /// # async fn refund(_: u32, _: StepContext) -> anyhow::Result<()> { Ok(()) }
    /// # use {charge as ship, charge as award_points};
    ///
    /// let checkout = Saga::durable("checkout", MemorySagaStore::new())
    ///     .external_step("charge", charge, refund)
    ///     .external_action("ship", ship)
    ///     .pivot()
    ///     .external_action("points", award_points)
    ///     .build()?;
    /// # Ok::<_, acemq::Error>(())
    /// ```
    #[doc(alias = "point_of_no_return")]
    pub fn pivot(mut self) -> Self {
        self.latest.is_pivot = true;
        self
    }

    fn without_undo(mut self) -> Self {
        self.latest.needs_pivot = true;
        self
    }
}

impl<In, S, State, Cur, N, L> DurableSagaBuilder<In, S, State, Cur, N, L>
where
    S: SagaStore,
    State: Send + Sync + 'static,
    N: DeserializeOwned,
    L: Latest<S>,
{
    /// Adds an [`external_step`](Self::external_step) without an undo. [`build`](Self::build) refuses
    /// it unless it is the [pivot](Self::pivot) or follows it.
    ///
    /// It can run more than once, so pass [`StepContext::key`] as an idempotency key. By default it is
    /// retried without limit, at most about a minute apart.
    pub fn external_action<M, Fut, E>(
        self,
        name: impl Into<String>,
        action: impl FnOnce(N, StepContext<State>) -> Fut + Clone + Send + Sync + 'static,
    ) -> DurableStepBuilder<In, N, M, S, State>
    where
        M: Serialize,
        Fut: Future<Output = Result<M, E>> + Send + 'static,
        E: Into<HandlerError>,
    {
        let action = external(&self.draft.state, action);
        self.finish_step().add_step(name.into(), action).errors_in_doubt().without_undo()
    }

    /// Adds a [`message_step`](Self::message_step) without an undo. [`build`](Self::build) refuses it
    /// unless it is the [pivot](Self::pivot) or follows it.
    ///
    /// If the reply times out, the instance halts, and still accepts that reply. The command is sent
    /// again only if an operator resumes the instance. A late refusal of the pivot's only command
    /// compensates. After a resend it halts, because the other command may take effect.
    pub fn message_action<Reply: DeserializeOwned>(
        self,
        name: impl Into<String>,
        action: impl MessageStep<N, State>,
    ) -> DurableStepBuilder<In, N, Reply, S, State> {
        add_message_action(self.finish_step(), name.into(), action).without_undo()
    }
}
