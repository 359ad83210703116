//! The journal: an instance's progress, stored as JSON in its row.
//!
//! The serialized field and variant names are the stored format, so they must not change. Inputs
//! and outputs are nested as JSON strings, which keeps every digit and defers decoding until a step
//! runs. Times are microseconds since the epoch on the store's clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::{
    key::Outline,
    status::SagaStatus,
    store::{SagaNext, SagaWrite, StoredSaga},
};
use crate::{
    error::{Error, ErrorKind, HandlerError},
    saga::failure::StepPhase,
};

const MAX_REASON_CHARS: usize = 1_000;
const ABANDONED: &str = "the instance was abandoned";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) input: String,
    pub(super) steps: Vec<StepEntry>,
    /// The index of the failed step. Once it is set, only compensations run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) failed: Option<usize>,
    #[serde(default, skip_serializing_if = "is_false")]
    abandoned: bool,
    /// The W3C trace context of the call that created the instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) traceparent: Option<String>,
    /// The time by which a test has brought the deadline forward.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub(super) skipped: Duration,
}

/// The progress of one step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StepEntry {
    pub(super) name: String,
    pub(super) stage: Stage,
    /// The step's output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) made: Option<String>,
    #[serde(default, skip_serializing_if = "AttemptLog::is_empty")]
    pub(super) action: AttemptLog,
    /// The attempts at the compensation or in-doubt handler.
    #[serde(default, skip_serializing_if = "AttemptLog::is_empty")]
    pub(super) undo: AttemptLog,
    /// The operator's note on a manual resolution.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) note: Option<String>,
    /// Set from the start, for a step that waits for a condition. Its stage stays `Pending`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) wait: Option<Wait>,
}

/// The progress of a step that waits for a condition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Wait {
    /// When it times out. The first check that finds nothing sets it, so nothing extends it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) until: Option<i64>,
    /// Makes each notification change the stored text. A task whose check began earlier would
    /// otherwise be given the next claim, as the row would look untouched.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) notified: u32,
    /// Whether the last check found nothing, so that the step's output is its default.
    #[serde(skip_serializing_if = "is_false")]
    pub(super) timed_out: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    /// Not started, running or waiting for a retry.
    Pending,
    /// Its message is sent, and the reply is awaited.
    Waiting,
    Done,
    Failed,
    /// Compensated.
    Undone,
    /// Its compensation failed, or it is in doubt and has no in-doubt handler.
    Unresolved,
    /// Resolved manually.
    Resolved,
}

/// The attempts at a step or at its compensation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct AttemptLog {
    /// Attempts started, including the one in progress.
    pub(super) begun: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) failed: u32,
    /// Attempts that ended in a crash or an expired lease.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) crashed: u32,
    /// Whether the last attempt is in progress.
    #[serde(skip_serializing_if = "is_false")]
    pub(super) under_way: bool,
    /// Whether a failed attempt may have taken effect.
    #[serde(skip_serializing_if = "is_false")]
    pub(super) in_doubt: bool,
    /// Whether the last failure rules out a retry.
    #[serde(skip_serializing_if = "is_false")]
    pub(super) fatal: bool,
    /// The reason for the last failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) first_at: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ended_at: Option<i64>,
}

/// An unfinished instance's next action, with the index of its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextAction {
    Run(usize),
    AwaitReply(usize),
    Compensate(usize),
}

impl NextAction {
    pub(super) fn step(self) -> usize {
        match self {
            Self::Run(step) | Self::AwaitReply(step) | Self::Compensate(step) => step,
        }
    }

    pub(super) fn is_compensation(self) -> bool {
        matches!(self, Self::Compensate(_))
    }

    pub(super) fn noun(self) -> &'static str {
        if self.is_compensation() { StepPhase::Compensation } else { StepPhase::Action }.noun()
    }
}

impl Journal {
    pub(super) fn new<'n>(input: String, steps: impl Iterator<Item = Outline<'n>>) -> Self {
        let entry = |step: Outline<'_>| StepEntry {
            name: step.name.to_owned(),
            stage: Stage::Pending,
            made: None,
            action: AttemptLog::default(),
            undo: AttemptLog::default(),
            note: None,
            wait: step.waits.then(Wait::default),
        };
        Self {
            input,
            steps: steps.map(entry).collect(),
            failed: None,
            abandoned: false,
            traceparent: None,
            skipped: Duration::ZERO,
        }
    }

    /// Parses the journal of a stored instance.
    pub(super) fn of(stored: &StoredSaga) -> Result<Self, Error> {
        Self::parse(&stored.state).map_err(|cause| unreadable_state(stored, &cause))
    }

    /// Parses a journal and checks its consistency.
    pub(super) fn parse(state: &str) -> Result<Self, String> {
        let journal: Self = serde_json::from_str(state).map_err(|cause| cause.to_string())?;
        let inconsistent = |cause: &str| Err(format!("inconsistent state: {cause}"));
        if journal.steps.is_empty() {
            return inconsistent("it has no steps");
        }
        if journal.failed.is_some_and(|failed| failed >= journal.steps.len()) {
            return inconsistent("the failed step does not exist");
        }
        let completed = journal.failed.unwrap_or(journal.steps.len());
        let mut is_previous_done = true;
        for (index, entry) in journal.steps.iter().enumerate() {
            let is_done = entry.made.is_some();
            if entry.stage == Stage::Done && !is_done {
                return inconsistent("a completed step has no output");
            }
            if is_done && (!is_previous_done || index >= completed) {
                return inconsistent("a step completed out of order");
            }
            is_previous_done = is_done;
        }
        Ok(journal)
    }

    pub(super) fn to_json(&self) -> String {
        // Serializing strings, numbers and lists cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The write that stores this journal, with the status that its next `action` implies.
    pub(super) fn to_write(&self, action: Option<NextAction>, next: SagaNext) -> SagaWrite {
        SagaWrite::new(self.status(action), self.to_json(), next)
    }

    pub(super) fn step_names(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().map(|entry| &*entry.name)
    }

    pub(super) fn index_of(&self, step: &str) -> Option<usize> {
        self.step_names().position(|name| name == step)
    }

    /// The step that runs or waits. `None` once the instance has completed or failed.
    pub(super) fn current_step(&self) -> Option<usize> {
        self.steps.iter().position(|entry| entry.made.is_none()).filter(|_| self.failed.is_none())
    }

    pub(super) fn deadline_of(&self, stored: &StoredSaga) -> Option<SystemTime> {
        stored.deadline_at.map(|deadline| deadline.checked_sub(self.skipped).unwrap_or(UNIX_EPOCH))
    }

    /// The write of a caller that does not hold the instance, and may not know its steps. A worker
    /// continues after `delay`, and finds out whether anything needs compensation.
    pub(super) fn hand_over(&self, delay: Duration) -> SagaWrite {
        let action = self.next_action(|_, _| true);
        self.to_write(action, action.map_or(SagaNext::Never, |_| SagaNext::After(delay)))
    }

    /// `None` if the instance is finished. `can_compensate` returns whether a step has a
    /// compensation or in-doubt handler for its stage.
    pub(super) fn next_action(
        &self,
        can_compensate: impl Fn(usize, Stage) -> bool,
    ) -> Option<NextAction> {
        let Some(failed) = self.failed else {
            let index = self.current_step()?;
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
        (0..=failed).rev().find(needs_compensation).map(NextAction::Compensate)
    }

    fn status(&self, action: Option<NextAction>) -> SagaStatus {
        match action {
            Some(NextAction::Run(step)) if self.steps[step].awaits_condition() => {
                SagaStatus::Waiting
            }
            Some(NextAction::Run(_)) => SagaStatus::Running,
            Some(NextAction::AwaitReply(_)) => SagaStatus::Waiting,
            Some(NextAction::Compensate(_)) => SagaStatus::Compensating,
            None if self.failed.is_none() => SagaStatus::Completed,
            None if self.is_unresolved() => SagaStatus::Unresolved,
            None => SagaStatus::Compensated,
        }
    }

    fn is_unresolved(&self) -> bool {
        self.steps.iter().any(StepEntry::needs_resolution)
    }

    /// Records the first attempt as started, for an insert whose caller runs the instance.
    pub(super) fn with_first_attempt(mut self) -> Self {
        if let Some(first) = self.steps.first_mut() {
            first.action.under_way = true;
            first.action.begun = 1;
        }
        self
    }

    /// Sets the start time of that first attempt, which is unknown until the store has inserted it.
    pub(super) fn set_start_time(&mut self, time: SystemTime) {
        if let Some(first) = self.steps.first_mut().filter(|first| first.action.begun > 0) {
            first.action.first_at.get_or_insert_with(|| micros(time));
        }
    }

    /// The previous step's output, or the saga's input for the first step.
    pub(super) fn input_of(&self, step: usize) -> Option<&str> {
        match step.checked_sub(1) {
            None => Some(&self.input),
            Some(before) => self.steps.get(before)?.made.as_deref(),
        }
    }

    pub(super) fn attempts(&self, action: NextAction) -> &AttemptLog {
        let entry = &self.steps[action.step()];
        if action.is_compensation() { &entry.undo } else { &entry.action }
    }

    fn attempts_mut(&mut self, action: NextAction) -> &mut AttemptLog {
        let entry = &mut self.steps[action.step()];
        if action.is_compensation() { &mut entry.undo } else { &mut entry.action }
    }

    /// Counts the crashes since the last write: the attempt that was in progress, and one attempt
    /// for each of the `claims` before the current one.
    pub(super) fn count_crashes(&mut self, action: NextAction, claims: u32) {
        // The count is zero if this process has just inserted the instance.
        if claims == 0 || matches!(action, NextAction::AwaitReply(_)) {
            return;
        }
        let earlier_claims = claims.saturating_sub(1);
        let log = self.attempts_mut(action);
        log.begun = log.begun.saturating_add(earlier_claims);
        let interrupted = earlier_claims + u32::from(log.under_way);
        log.crashed = log.crashed.saturating_add(interrupted);
        log.under_way = false;
    }

    /// Records an attempt as started, unless the previous write already did.
    pub(super) fn start_attempt(&mut self, action: NextAction, now: SystemTime) {
        if matches!(action, NextAction::AwaitReply(_)) {
            return;
        }
        let log = self.attempts_mut(action);
        if !log.under_way {
            log.under_way = true;
            log.begun = log.begun.saturating_add(1);
            log.first_at.get_or_insert_with(|| micros(now));
        }
    }

    /// Reverts [`start_attempt`](Self::start_attempt), so that the attempt does not count.
    pub(super) fn cancel_attempt(&mut self, action: NextAction) {
        let log = self.attempts_mut(action);
        if std::mem::take(&mut log.under_way) {
            log.begun = log.begun.saturating_sub(1);
        }
        if log.begun == 0 {
            log.first_at = None;
        }
    }

    /// Ends an attempt whose outcome is not saved.
    pub(super) fn record_unsaved(&mut self, action: NextAction, in_doubt: bool) {
        let log = self.attempts_mut(action);
        log.under_way = false;
        log.in_doubt |= in_doubt;
    }

    /// Records a successful step or compensation. A compensation's output is discarded.
    pub(super) fn record_success(&mut self, action: NextAction, output: String, now: SystemTime) {
        let entry = &mut self.steps[action.step()];
        if action.is_compensation() {
            entry.set_compensated(now);
        } else {
            entry.stage = Stage::Done;
            entry.made = Some(output);
            entry.action.end(now);
        }
    }

    /// Records that messages were sent. A step then awaits its reply, and a compensation is done.
    pub(super) fn record_sent(&mut self, action: NextAction, now: SystemTime) {
        let entry = &mut self.steps[action.step()];
        if action.is_compensation() {
            entry.set_compensated(now);
        } else {
            entry.stage = Stage::Waiting;
            entry.action.under_way = false;
        }
    }

    /// Records a failed attempt. The caller then retries or [gives up](Self::give_up).
    pub(super) fn record_failure(&mut self, action: NextAction, failure: Failure, now: SystemTime) {
        if let NextAction::AwaitReply(step) = action {
            self.steps[step].stage = Stage::Pending;
        }
        let log = self.attempts_mut(action);
        log.failed = log.failed.saturating_add(1);
        // A later failure does not rule out an earlier attempt's effect.
        log.in_doubt |= failure.in_doubt;
        log.fatal = failure.fatal;
        log.reason = Some(failure.reason.chars().take(MAX_REASON_CHARS).collect());
        log.end(now);
    }

    /// Fails the current step, and resolves it and every step that may still have an effect.
    pub(super) fn abandon(&mut self, note: &str) {
        self.abandoned = true;
        if let Some(step) = self.current_step() {
            self.failed = Some(step);
            let entry = &mut self.steps[step];
            entry.stage = Stage::Unresolved;
            entry.action.reason = Some(ABANDONED.to_owned());
            entry.action.fatal = true;
        }
        for entry in &mut self.steps {
            (entry.action.under_way, entry.undo.under_way) = (false, false);
            if entry.stage == Stage::Done || entry.needs_resolution() {
                entry.stage = Stage::Resolved;
                entry.note = Some(note.to_owned());
            }
        }
    }

    pub(super) fn is_abandoned(&self) -> bool {
        // Releases up to 0.1.2 stored only the reason.
        let has_reason = |entry: &StepEntry| entry.action.reason.as_deref() == Some(ABANDONED);
        self.abandoned || self.steps.iter().any(has_reason)
    }

    /// Records a permanent failure. A failed step starts the compensation of the earlier ones.
    pub(super) fn give_up(&mut self, action: NextAction, has_in_doubt_handler: bool) {
        let step = action.step();
        let entry = &mut self.steps[step];
        if action.is_compensation() {
            entry.stage = Stage::Unresolved;
        } else {
            self.failed = Some(step);
            let is_unresolved = entry.action.in_doubt && !has_in_doubt_handler;
            entry.stage = if is_unresolved { Stage::Unresolved } else { Stage::Failed };
        }
    }
}

impl StepEntry {
    /// Whether its wait has begun, and its check is not being retried after an error.
    pub(super) fn awaits_condition(&self) -> bool {
        let has_begun = |wait: &Wait| wait.until.is_some() && !wait.timed_out;
        self.stage == Stage::Pending
            && self.action.failed == 0
            && self.wait.as_ref().is_some_and(has_begun)
    }

    fn set_compensated(&mut self, now: SystemTime) {
        self.stage = Stage::Undone;
        self.undo.end(now);
    }

    /// Whether the step may still have an effect after its saga has failed and finished.
    pub(super) fn needs_resolution(&self) -> bool {
        match self.stage {
            Stage::Unresolved => true,
            // In these two cases, the handler or compensation was removed from the saga.
            Stage::Failed => self.action.in_doubt,
            Stage::Done => self.undo.begun > 0,
            Stage::Pending | Stage::Waiting | Stage::Undone | Stage::Resolved => false,
        }
    }
}

impl AttemptLog {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn end(&mut self, now: SystemTime) {
        self.under_way = false;
        self.ended_at = Some(micros(now));
    }

    /// The time since the first attempt started.
    pub(super) fn age(&self, now: SystemTime) -> Duration {
        let since = self.first_at.and_then(from_micros);
        since.and_then(|since| now.duration_since(since).ok()).unwrap_or_default()
    }
}

/// The failure of one attempt.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) in_doubt: bool,
    pub(super) fatal: bool,
}

impl Failure {
    pub(super) fn new(error: &HandlerError, in_doubt: bool) -> Self {
        Self { reason: error.to_string(), in_doubt, fatal: error.is_fatal() }
    }
}

pub(super) fn unreadable_state(stored: &StoredSaga, cause: &str) -> Error {
    let text = format!(
        "cannot read the state of saga {}: {cause}; it is left unchanged, inspect its row in the \
         store",
        stored.key
    );
    Error::new(ErrorKind::Decode, text)
}

pub(super) fn micros(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

pub(super) fn from_micros(micros: i64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_micros(u64::try_from(micros).ok()?))
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn is_false(value: &bool) -> bool {
    !value
}
