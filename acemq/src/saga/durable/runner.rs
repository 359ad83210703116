//! The stages of running a leased instance: choose, attempt, save, then continue or release.
//!
//! The write that saves an attempt's outcome also records the next attempt as started, and the
//! store counts the claims since that write. After a crash, the next holder can therefore count
//! every attempt that was interrupted.

use tokio_util::sync::CancellationToken;

use super::{
    attempt::{Attempt, AttemptOutcome, Transition},
    journal::{Failure, Journal, NextAction},
    lease::{LeasedInstance, RetryBudget, SaveError},
    status::SagaStatus,
    step_fn::StepFn,
    store::{SagaNext, SagaStore},
    transactional_attempt::TransactionalAttempt,
};
use crate::error::{ErrorKind, Result};

pub(super) struct Runner<'a, S> {
    pub(super) instance: LeasedInstance<'a, S>,
    pub(super) budget: RetryBudget,
    /// Once cancelled, the instance is released after the current attempt.
    pub(super) stop: &'a CancellationToken,
}

#[derive(Debug)]
pub(super) enum RunResult {
    Finished(SagaStatus, Box<Journal>),
    /// Released or revoked. A worker claims it when it is due again.
    Suspended,
    /// Another process may hold the instance.
    LeaseLost,
}

impl<S: SagaStore> Runner<'_, S> {
    /// Runs steps and compensations until the instance finishes, is suspended or loses its lease.
    ///
    /// # Errors
    /// A store outage that outlasts the retry budget. Also an unreadable step input or a rejected
    /// write, after which the instance is postponed.
    pub(super) async fn run(mut self) -> Result<RunResult> {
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
        self.instance.start_attempt(action);
        let attempt = Attempt::new(&self.instance, action, self.stop);
        let Some((function, input)) = attempt.function_and_input() else {
            return AttemptOutcome::UnreadableInput("inconsistent state".to_owned());
        };
        match function {
            StepFn::Local(function) => attempt.call_local(function, input).await,
            StepFn::Message(function) => attempt.call_message(function, input).await,
            StepFn::Transactional(function) => {
                TransactionalAttempt::new(attempt, &**function, input, self.budget).run().await
            }
        }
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
                            let in_doubt = self.instance.engine.leaves_doubt(action);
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
            AttemptOutcome::UnreadableInput(reason) => {
                if let Some(action) = action {
                    self.instance.journal.cancel_attempt(action);
                }
                Err(self.instance.strand(&reason).await)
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
                    if matches!(error.kind(), ErrorKind::TooLarge | ErrorKind::Conflict)
                        && !action.is_compensation() =>
                {
                    (action, error)
                }
                (Err(error), _) => return Err(error),
            };
        let failure = Failure {
            reason: format!("what it made cannot be kept: {error}"),
            in_doubt: self.instance.engine.leaves_doubt(action),
            fatal: true,
        };
        let attempt = Attempt::new(&self.instance, action, self.stop);
        let transition = attempt.after_failure(failure, false);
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
        let (saga, id) = (&*engine.saga, &*id);
        match status {
            SagaStatus::Completed => tracing::debug!(saga, id, "saga completed"),
            SagaStatus::Unresolved => tracing::error!(
                saga,
                id,
                "saga ended with unresolved steps; fix them manually and call `resolve`"
            ),
            _ => tracing::info!(saga, id, "saga compensated"),
        }
        engine.signal.instance_changed(claim.key());
        RunResult::Finished(status, Box::new(journal))
    }
}
