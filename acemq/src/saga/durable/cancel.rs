//! Cancels an instance by recording its current step as failed. Workers then compensate it as after
//! any other failure, including those of older releases.

use std::time::Duration;

use super::{
    engine::Engine,
    journal::{Failure, Journal, NextAction, Stage},
    key,
    locked::{self, Decision},
    saga::DurableSaga,
    status::SagaStatus,
    store::{SagaStore, SagaWrite, StoredSaga},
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

/// The current step of an unleased instance, if cancelling it is safe without its definition.
pub(super) fn step_at_rest(stored: &StoredSaga, journal: &Journal) -> Option<usize> {
    let step = journal.current_step().filter(|_| !stored.is_held && !stored.status.is_over())?;
    (!has_unsaved_attempt(stored, journal, step)).then_some(step)
}

/// Whether an attempt may have started, of which only the kind of step tells if it has an effect.
fn has_unsaved_attempt(stored: &StoredSaga, journal: &Journal, step: usize) -> bool {
    let entry = &journal.steps[step];
    if entry.wait.is_some() || entry.stage == Stage::Waiting {
        return false;
    }
    // A worker saves nothing between its claim and its first attempt.
    let is_running = entry.action.under_way || stored.claims > 0;
    is_running || (entry.action.crashed > 0 && !entry.action.in_doubt)
}

pub(super) fn fail(
    stored: &StoredSaga,
    mut journal: Journal,
    step: usize,
    may_have_effect: bool,
    reason: &str,
) -> SagaWrite {
    let action = NextAction::Run(step);
    let in_doubt = may_have_effect || journal.steps[step].stage == Stage::Waiting;
    let failure = Failure { reason: format!("cancelled: {reason}"), in_doubt, fatal: true };
    journal.record_failure(action, failure, stored.read_at);
    journal.give_up(action, true);
    // The holder drops its call by the end of the lease. An earlier undo could overtake that call.
    let lease_end = stored.due_at.filter(|_| may_have_effect && stored.is_held);
    let delay = lease_end.and_then(|end| end.duration_since(stored.read_at).ok());
    journal.hand_over(delay.unwrap_or(Duration::ZERO))
}
