//! The stages of running a leased instance: choose, attempt, save, then continue or release.
//!
//! The write that saves an attempt's outcome also records the next attempt as started, and the
//! store counts the claims since that write. After a crash, the next holder can therefore count
//! every attempt that was interrupted.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::{
    attempt::{Attempt, AttemptOutcome},
    endings,
    lease::{LeasedInstance, SaveError, rejects_content},
    retry_budget::RetryBudget,
    transactional_attempt::TransactionalAttempt,
    transition::{Transition, after_failure},
};
use crate::error::Result;
use crate::saga::durable::{
    journal::{Journal, NextAction, cause::FailureCause, halt::Halt, progress::Failure},
    steps::step_fn::StepFn,
    store::{SagaNext, SagaStore, status::SagaStatus},
};

pub(crate) struct Runner<'a, S> {
    pub(crate) instance: LeasedInstance<'a, S>,
    pub(crate) budget: RetryBudget,
    /// Once cancelled, no attempt starts, and the instance is released after the current one.
    pub(crate) stop: &'a CancellationToken,
}

#[derive(Debug)]
pub(crate) enum RunResult {
    Finished(SagaStatus, Box<Journal>),
    Halted(Box<Journal>),
    /// Released or revoked. A worker claims it when it is due again.
    Suspended,
    /// Another process may hold the instance.
    LeaseLost,
}

impl<S: SagaStore> Runner<'_, S> {
    /// Runs steps and compensations until the instance finishes, halts, is suspended or loses its
    /// lease.
    ///
    /// # Errors
    /// A store outage that outlasts the retry budget. Also an unreadable step input or a rejected
    /// write, after which the instance is postponed.
    pub(crate) async fn run(mut self) -> Result<RunResult> {
        if let Some(step) = self.instance.definition.step_without_undo(&self.instance.journal) {
            let reason = format!(
                "step \"{}\" was cancelled during a call to another system, but in this release it \
                 makes no call and has no undo",
                step.name()
            );
            return Err(self.instance.strand(&reason, self.budget).await);
        }
        loop {
            let action = self.instance.next_action();
            let outcome = match action {
                Some(action) => self.attempt(action).await,
                // A cancelled or refused step left nothing to undo, or a compensation was removed.
                None => AttemptOutcome::Unsaved(self.final_transition()),
            };
            let Some(Transition { journal, write }) = self.save(action, outcome).await? else {
                let was_revoked = self.instance.was_revoked();
                return Ok(if was_revoked { RunResult::Suspended } else { RunResult::LeaseLost });
            };
            endings::count_step(&self.instance.engine.saga, &self.instance.journal, &journal);
            self.instance.journal = journal;
            match write.next {
                SagaNext::Keep(_) => {}
                SagaNext::After(delay) => {
                    self.instance.engine.signal.due_after(delay);
                    return Ok(RunResult::Suspended);
                }
                SagaNext::Never => return Ok(self.finish(write.status)),
            }
        }
    }

    /// Checks the preconditions, records the attempt as started, and calls the step's function.
    async fn attempt(&mut self, action: NextAction) -> AttemptOutcome {
        match self.instance.refresh(self.budget).await {
            Ok(true) => {}
            Ok(false) => return AttemptOutcome::LeaseLost,
            Err(error) => return AttemptOutcome::StoreFailed(error),
        }
        let attempt = Attempt::new(&self.instance, action, self.stop);
        if let Some(failure) = attempt.precondition_failure() {
            return attempt.fail(failure);
        }
        if attempt.is_stopping() {
            return attempt.release(Duration::ZERO);
        }
        if let Err(outcome) = self.start_attempt(action).await {
            return outcome;
        }
        let attempt = Attempt::new(&self.instance, action, self.stop);
        let Some((function, input)) = attempt.function_and_input() else {
            let reason = "inconsistent state".to_owned();
            return AttemptOutcome::Stranded { reason, in_doubt: false };
        };
        let input = &*input;
        match function {
            StepFn::Local(function) => attempt.call_local(function, input).await,
            StepFn::Message(function) => attempt.call_message(function, input).await,
            StepFn::Transactional(function) => {
                TransactionalAttempt::new(attempt, &**function, input, self.budget).run().await
            }
        }
    }

    /// Records the attempt as started. It is saved first only if a cancellation would otherwise
    /// misjudge its effect.
    #[expect(clippy::result_large_err, reason = "the caller returns the outcome by value")]
    async fn start_attempt(&mut self, action: NextAction) -> Result<(), AttemptOutcome> {
        let definition = self.instance.definition;
        let needs_save = definition.changes_effect(&self.instance.journal, action);
        self.instance.start_attempt(action);
        if !needs_save {
            return Ok(());
        }
        let keep = SagaNext::Keep(definition.settings.lease);
        let write = self.instance.journal.to_write(Some(action), keep);
        let is_saved = self.instance.save(&write, self.budget).await;
        let is_saved = is_saved.map_err(|error| AttemptOutcome::StoreFailed(error.into_error()))?;
        // The write may have waited out an outage.
        let is_held = is_saved
            && self.instance.refresh(self.budget).await.map_err(AttemptOutcome::StoreFailed)?;
        if is_held { Ok(()) } else { Err(AttemptOutcome::LeaseLost) }
    }

    /// Makes an attempt's outcome durable. Returns `None` if the lease was lost.
    async fn save(
        &mut self,
        action: Option<NextAction>,
        outcome: AttemptOutcome,
    ) -> Result<Option<Transition>> {
        match outcome {
            AttemptOutcome::Unsaved(transition) => {
                match self.save_or_fail_step(action, transition).await {
                    Ok(saved) => Ok(saved),
                    Err(SaveError::Unavailable(error)) => Err(error),
                    Err(SaveError::Rejected(error)) => {
                        if let Some(action) = action {
                            let in_doubt = self.instance.definition.leaves_doubt(action);
                            self.instance.journal.record_unsaved(action, in_doubt);
                        }
                        Err(self.instance.postpone(error).await)
                    }
                }
            }
            AttemptOutcome::Committed(transition) => {
                self.instance.claim.record_saved(&transition.write);
                Ok(Some(transition))
            }
            AttemptOutcome::Stranded { reason, in_doubt } => {
                if let Some(action) = action {
                    self.instance.journal.cancel_attempt(action);
                    self.instance.journal.record_unsaved(action, in_doubt);
                }
                Err(self.instance.strand(&reason, self.budget).await)
            }
            AttemptOutcome::LeaseLost => Ok(None),
            AttemptOutcome::StoreFailed(error) => Err(error),
        }
    }

    /// Saves a transition. If the store rejects a step's output as too large or conflicting, saves
    /// a failure of that step instead.
    async fn save_or_fail_step(
        &mut self,
        action: Option<NextAction>,
        transition: Transition,
    ) -> Result<Option<Transition>, SaveError> {
        let (action, error) =
            match (self.instance.save(&transition.write, self.budget).await, action) {
                (Ok(is_saved), _) => return Ok(is_saved.then_some(transition)),
                (Err(SaveError::Rejected(error)), Some(action))
                    if rejects_content(&error) && !action.is_compensation() =>
                {
                    (action, error)
                }
                (Err(error), _) => return Err(error),
            };
        let reason = format!("what it made cannot be kept: {error}");
        let in_doubt = self.instance.definition.leaves_doubt(action);
        let failure = Failure::fatal(FailureCause::Failed, reason, in_doubt);
        let transition = after_failure(&self.instance, action, failure, false);
        let is_saved = self.instance.save(&transition.write, self.budget).await?;
        Ok(is_saved.then_some(transition))
    }

    /// Gives a terminal status to an instance that has no action left.
    fn final_transition(&self) -> Transition {
        let journal = self.instance.journal.clone();
        Transition { write: journal.to_write(None, SagaNext::Never), journal }
    }

    fn finish(self, status: SagaStatus) -> RunResult {
        let LeasedInstance { engine, claim, id, journal, .. } = self.instance;
        engine.signal.instance_changed(claim.key());
        if let Some(halt) = Halt::of(&journal) {
            halt.log(claim.key());
            return RunResult::Halted(Box::new(journal));
        }
        let saga = &*engine.saga;
        let id = &*id;
        endings::count(saga, status, &journal);
        match status {
            SagaStatus::Completed => tracing::debug!(saga, id, "saga completed"),
            SagaStatus::Unresolved => tracing::error!(
                saga,
                id,
                "saga ended with unresolved steps; fix them manually and call `resolve`"
            ),
            _ => tracing::info!(saga, id, "saga compensated"),
        }
        RunResult::Finished(status, Box::new(journal))
    }
}
