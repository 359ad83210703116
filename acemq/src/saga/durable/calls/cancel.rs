//! Cancels an instance in the caller's transaction.

use super::{
    locked::{self, Decision},
    saga::DurableSaga,
};
use crate::error::{Error, ErrorKind, Result};
use crate::saga::durable::{
    engine::Engine,
    journal::cancellation::{call_end, fail, has_unsaved_attempt},
    store::{SagaStore, StoredSaga, key, status::SagaStatus, transaction::JoinsTransaction},
};

/// The outcome of [`DurableSaga::cancel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "an instance that has completed is not cancelled"]
#[expect(clippy::exhaustive_enums, reason = "a caller should handle every outcome")]
pub enum CancelOutcome {
    /// Once you commit, the instance can no longer complete. It ends
    /// [compensated](SagaStatus::Compensated) or [unresolved](SagaStatus::Unresolved).
    Accepted,
    /// It is too late, and nothing will be undone. All steps have succeeded, or the
    /// [pivot](crate::saga::DurableStepBuilder::pivot) has.
    AlreadyCompleted,
    /// The instance had failed or been cancelled before. It is compensating, compensated or unresolved.
    AlreadyFailed(SagaStatus),
    /// No instance has this id.
    NotFound,
}

impl<In, Out, S: SagaStore> DurableSaga<In, Out, S> {
    /// Cancels an instance in the caller's transaction. Its current step fails, and a worker
    /// compensates the others. The instance keeps `reason` as its
    /// [failure](crate::saga::SagaInstance::failure), up to about 1,000 characters.
    ///
    /// A running transactional step rolls back. An external step that has started, and a message step
    /// that has sent its message, are undone too. So that the undo cannot overtake a running external
    /// step, compensation starts only when that step's [`lease`](crate::saga::DurableSagaBuilder::lease) and
    /// [`timeout`](crate::saga::DurableStepBuilder::timeout) have passed.
    ///
    /// The instance records that its call began. The call is therefore undone even if a deploy has
    /// since made that step transactional. If the new release has no `undo` for it, the instance waits
    /// for a release that does.
    ///
    /// It is safe to repeat the transaction after a conflict, or after a commit with an unknown
    /// outcome.
    ///
    /// It locks the instance's row until the transaction ends. Call it after your own writes, records
    /// with an ordering key and timers, so that it cannot deadlock with a transactional step.
    ///
    /// # Errors
    /// - [`ErrorKind::InDoubt`] while the [pivot](crate::saga::DurableStepBuilder::pivot) may have happened.
    ///   Nothing is changed. Try again later.
    /// - A transient [`ErrorKind::Conflict`] if the instance is in a step whose kind it has not recorded,
    ///   and this process lacks its list of steps.
    /// - [`ErrorKind::Decode`] if the stored state is unreadable, and the errors of an invalid id.
    /// - A store error, as in [`notify`](Self::notify).
    ///
    /// # Cancellation
    /// If the future is dropped, roll back.
    pub async fn cancel<T>(
        &self,
        transaction: &mut T,
        id: &str,
        reason: &str,
    ) -> Result<CancelOutcome>
    where
        S: JoinsTransaction<T>,
    {
        let engine = &*self.engine;
        let key = key::of(&engine.saga, id)?;
        let cancelled =
            locked::update(engine, transaction, &key, |stored| decide(engine, stored, reason));
        let outcome = cancelled.await?.unwrap_or(CancelOutcome::NotFound);
        tracing::info!(saga = %engine.saga, id, ?outcome, "saga cancellation requested");
        Ok(outcome)
    }
}

fn decide<S>(
    engine: &Engine<S>,
    stored: &StoredSaga,
    reason: &str,
) -> Result<Decision<CancelOutcome>> {
    let mut journal = engine.read_journal(stored)?;
    if journal.is_past_pivot() {
        return Ok((CancelOutcome::AlreadyCompleted, None));
    }
    let Some(step) = journal.current_step() else {
        let outcome = match journal.failed {
            Some(_) => CancelOutcome::AlreadyFailed(stored.status),
            None => CancelOutcome::AlreadyCompleted,
        };
        return Ok((outcome, None));
    };
    let mut interrupted_call = None;
    if has_unsaved_attempt(stored, &journal, step) {
        // The journal knows best, because the holder's release may have another kind of step.
        let own = engine.definition_of(stored).map(|definition| definition.effect(step));
        let effect = journal.steps[step].effect.or(own).ok_or_else(|| unknown_step(stored))?;
        journal.steps[step].effect = Some(effect);
        interrupted_call = effect.overrun().map(|overrun| call_end(stored, overrun));
    }
    if journal.may_be_past_pivot() || (interrupted_call.is_some() && journal.pivot == Some(step)) {
        let text = format!(
            "cannot cancel saga {}: it is not known yet whether its pivot \"{}\" has happened; try \
             again later",
            stored.key, journal.steps[step].name
        );
        return Err(Error::new(ErrorKind::InDoubt, text));
    }
    Ok((CancelOutcome::Accepted, Some(fail(stored, journal, step, interrupted_call, reason))))
}

fn unknown_step(stored: &StoredSaga) -> Error {
    let text = format!(
        "cannot cancel saga {}: it is in the middle of a step, and this process has a different list \
         of steps; try again, or register its steps with `with_earlier`",
        stored.key
    );
    Error::new(ErrorKind::Conflict, text).transient()
}
