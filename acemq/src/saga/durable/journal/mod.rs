//! The journal: an instance's progress, stored as JSON in its row.
//!
//! The serialized field and variant names are the stored format, so they must not change. Inputs
//! and outputs are nested as JSON strings, which keeps every digit and defers decoding until a step
//! runs. Times are microseconds since the epoch on the store's clock.
//!
//! This file reads a journal. `progress` changes it, and `journal_json` converts it.

pub(super) mod cancellation;
pub(super) mod cause;
pub(super) mod entry;
pub(super) mod halt;
pub(super) mod journal_json;
pub(super) mod nested_json;
pub(super) mod progress;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use self::{
    cause::{ABANDONED, FailureCause},
    entry::{AttemptLog, Stage, StepEntry, is_false},
    nested_json::NestedJson,
};
use super::store::{SagaNext, SagaWrite, StoredSaga, status::SagaStatus};
use crate::saga::failure::StepPhase;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Journal {
    /// Whether the current step has given up although nothing may be undone. It must be the first
    /// field, to serve as a [`Mark`](journal_json::Mark).
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) halted: bool,
    pub(crate) input: NestedJson,
    /// A failure hook is the compensation of a first entry, which is done from the insert.
    #[serde(skip_serializing, alias = "steps_with_pivot")]
    pub(crate) steps: Vec<StepEntry>,
    /// The index of the step that cannot be undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pivot: Option<usize>,
    /// The index of the failed step. Once it is set, only compensations run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failed: Option<usize>,
    /// Why the instance has failed or halted. Read it with [`cause`](Self::cause).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<FailureCause>,
    /// When the call that a cancellation interrupted has certainly ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) call_ends_at: Option<i64>,
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) abandoned: bool,
    /// The W3C trace context of the call that created the instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) traceparent: Option<String>,
    /// The time by which a test has brought the deadline forward.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub(crate) skipped: Duration,
}

/// An unfinished instance's next action, with the index of its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextAction {
    Run(usize),
    AwaitReply(usize),
    Compensate(usize),
}

impl NextAction {
    pub(crate) fn step(self) -> usize {
        match self {
            Self::Run(step) | Self::AwaitReply(step) | Self::Compensate(step) => step,
        }
    }

    pub(crate) fn is_compensation(self) -> bool {
        matches!(self, Self::Compensate(_))
    }

    pub(crate) fn noun(self) -> &'static str {
        if self.is_compensation() { StepPhase::Compensation } else { StepPhase::Action }.noun()
    }
}

impl Journal {
    /// The write that stores this journal, with the status that its next `action` implies.
    pub(crate) fn to_write(&self, action: Option<NextAction>, next: SagaNext) -> SagaWrite {
        SagaWrite::new(self.status(action), self.to_json(), next)
    }

    /// The names of the steps, and of the failure hook.
    pub(crate) fn labels(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().map(StepEntry::label)
    }

    pub(crate) fn index_of(&self, step: &str) -> Option<usize> {
        self.labels().position(|name| name == step)
    }

    /// The step that runs, waits or has halted. `None` once the instance has completed or failed.
    pub(crate) fn current_step(&self) -> Option<usize> {
        self.steps.iter().position(|entry| entry.made.is_none()).filter(|_| self.failed.is_none())
    }

    /// The saga's deadline, which ceases once the pivot may have happened.
    pub(crate) fn deadline_of(&self, stored: &StoredSaga) -> Option<SystemTime> {
        let deadline = stored.deadline_at.filter(|_| !self.may_be_past_pivot())?;
        Some(deadline.checked_sub(self.skipped).unwrap_or(UNIX_EPOCH))
    }

    /// The write of a caller that does not hold the instance, and may not know its steps. A worker
    /// continues after `delay`, and finds out whether anything needs compensation.
    pub(crate) fn hand_over(&self, delay: Duration) -> SagaWrite {
        let action = self.next_action(|_, _| true);
        self.to_write(action, action.map_or(SagaNext::Never, |_| SagaNext::After(delay)))
    }

    /// `None` if the instance is finished or halted. `can_compensate` returns whether a step has a
    /// compensation or in-doubt handler for its stage.
    pub(crate) fn next_action(
        &self,
        can_compensate: impl Fn(usize, Stage) -> bool,
    ) -> Option<NextAction> {
        let Some(failed) = self.failed else {
            let index = self.current_step().filter(|_| !self.halted)?;
            return Some(match self.steps[index].stage {
                Stage::Waiting => NextAction::AwaitReply(index),
                _ => NextAction::Run(index),
            });
        };
        let needs_compensation = |&index: &usize| match self.steps[index].stage {
            stage @ Stage::Done => can_compensate(index, stage),
            stage @ Stage::Failed => {
                self.steps[index].action.in_doubt && can_compensate(index, stage)
            }
            _ => false,
        };
        // The hook runs first, because another compensation can be retried for hours.
        let hook = self.steps[0].is_hook().then_some(0);
        let mut order = hook.into_iter().chain((0..=failed).rev());
        order.find(needs_compensation).map(NextAction::Compensate)
    }

    fn status(&self, action: Option<NextAction>) -> SagaStatus {
        match action {
            Some(NextAction::Run(step)) if self.steps[step].awaits_condition() => {
                SagaStatus::Waiting
            }
            Some(NextAction::Run(_)) => SagaStatus::Running,
            Some(NextAction::AwaitReply(_)) => SagaStatus::Waiting,
            Some(NextAction::Compensate(_)) => SagaStatus::Compensating,
            None if self.halted => SagaStatus::Running,
            None if self.failed.is_none() => SagaStatus::Completed,
            None if self.is_unresolved() => SagaStatus::Unresolved,
            None => SagaStatus::Compensated,
        }
    }

    fn is_unresolved(&self) -> bool {
        self.steps.iter().any(StepEntry::needs_resolution)
    }

    /// The previous step's output, or the saga's input for the first step.
    pub(crate) fn input_of(&self, step: usize) -> Option<&str> {
        match self.steps.get(..step)?.last() {
            Some(before) if !before.is_hook() => before.made.as_deref(),
            _ => Some(&self.input),
        }
    }

    /// The cause, the step and the reason of the instance's failure, as a JSON array.
    pub(crate) fn hook_input(&self) -> Option<String> {
        let failed = &self.steps[self.failed?];
        serde_json::to_string(&(self.cause()?, &failed.name, failed.action.reason())).ok()
    }

    pub(crate) fn attempts(&self, action: NextAction) -> &AttemptLog {
        let entry = &self.steps[action.step()];
        if action.is_compensation() { &entry.undo } else { &entry.action }
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        // Releases up to 0.1.2 stored only the reason.
        let has_reason = |entry: &StepEntry| entry.action.reason.as_deref() == Some(ABANDONED);
        self.abandoned || self.steps.iter().any(has_reason)
    }

    /// Why the instance has failed or halted.
    pub(crate) fn cause(&self) -> Option<FailureCause> {
        let of_failed_step = || Some(FailureCause::infer(&self.steps[self.failed?].action));
        self.cause.or_else(of_failed_step)
    }

    pub(crate) fn is_past_pivot(&self) -> bool {
        self.pivot.is_some_and(|pivot| self.steps[pivot].made.is_some())
    }

    /// Whether the pivot has succeeded, is in doubt, or has sent its message.
    pub(crate) fn may_be_past_pivot(&self) -> bool {
        self.pivot.map(|pivot| &self.steps[pivot]).is_some_and(|pivot| {
            pivot.made.is_some() || pivot.action.in_doubt || pivot.stage == Stage::Waiting
        })
    }

    /// The action that will be tried again, if it keeps failing or has asked for a long delay.
    pub(crate) fn retrying(&self) -> Option<NextAction> {
        let action = match self.failed {
            // Only a compensation that exists has attempts.
            Some(_) => self.next_action(|step, _| self.steps[step].undo.failed > 0)?,
            None => self.next_action(|_, _| false)?,
        };
        let is_call_due = !matches!(action, NextAction::AwaitReply(_));
        (is_call_due && self.attempts(action).is_retrying()).then_some(action)
    }
}
