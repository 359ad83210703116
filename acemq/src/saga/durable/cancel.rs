//! Cancels an instance in the caller's transaction.

use super::{
    cancellation::{fail, has_unsaved_attempt},
    engine::Engine,
    journal::{Journal, NextAction},
    key,
    locked::{self, Decision},
    saga::DurableSaga,
    status::SagaStatus,
    store::{SagaStore, StoredSaga},
    transaction::JoinsTransaction,
};
use crate::error::{Error, ErrorKind, Result};

/// The outcome of [`DurableSaga::cancel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "an instance that has completed is not cancelled"]
#[expect(clippy::exhaustive_enums, reason = "a caller should handle every outcome")]
pub enum CancelOutcome {
    /// Once you commit, the instance can no longer complete. It ends
    /// [compensated](SagaStatus::Compensated) or [unresolved](SagaStatus::Unresolved).
    Accepted,
    /// All steps have succeeded, and nothing will be undone.
    AlreadyCompleted,
    /// The instance had failed or been cancelled before. It is compensating, compensated or unresolved.
    AlreadyFailed(SagaStatus),
    /// No instance has this id.
    NotFound,
}

impl<In, Out, S: SagaStore> DurableSaga<In, Out, S> {
    /// Cancels an instance in the caller's transaction. Its current step fails, and a worker
    /// compensates the others. The instance keeps `reason` as its
    /// [failure](super::SagaInstance::failure), up to about 1,000 characters.
    ///
    /// A running transactional step rolls back. An external step that has started, and a message step
    /// that has sent its message, are undone too. So that the undo cannot overlap a running external
    /// step, it starts up to one [`lease`](super::DurableSagaBuilder::lease) later.
    ///
    /// It locks the instance's row until the transaction ends. Call it after your own writes, so that
    /// it cannot deadlock with a transactional step.
    ///
    /// # Errors
    /// - [`ErrorKind::Conflict`] if the instance has a different list of steps and is in the middle of
    ///   one. Try again, or use the saga that has its steps.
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
    let has_steps = stored.steps == engine.fingerprint;
    let journal = if has_steps { engine.read_journal(stored)? } else { Journal::of(stored)? };
    let Some(step) = journal.current_step() else {
        let outcome = match journal.failed {
            Some(_) => CancelOutcome::AlreadyFailed(stored.status),
            None => CancelOutcome::AlreadyCompleted,
        };
        return Ok((outcome, None));
    };
    let is_interrupted = has_unsaved_attempt(stored, &journal, step);
    if is_interrupted && !has_steps {
        let text = format!(
            "cannot cancel saga {}: it is in the middle of a step, and this process has a different \
             list of steps; try again, or cancel it with the saga that has its steps",
            stored.key
        );
        return Err(Error::new(ErrorKind::Conflict, text));
    }
    let may_have_effect = is_interrupted && engine.leaves_doubt(NextAction::Run(step));
    Ok((CancelOutcome::Accepted, Some(fail(stored, journal, step, may_have_effect, reason))))
}
