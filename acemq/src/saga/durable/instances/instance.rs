//! The public snapshot of an instance.

use std::time::SystemTime;

use crate::saga::durable::{
    journal::{
        Journal, cancellation,
        cause::FailureCause,
        entry::{AttemptLog, Stage, StepEntry, from_micros},
        journal_json::stranded_reason,
    },
    store::{StoredSaga, key, status::SagaStatus},
};
use crate::{
    error::HandlerError,
    saga::failure::{StepFailure, StepPhase},
};

/// A snapshot of a durable saga instance. Times use the store's clock.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SagaInstance {
    /// The saga's name.
    pub saga: String,
    /// The instance's id.
    pub id: String,
    /// The instance's status.
    pub status: SagaStatus,
    /// The input, as JSON.
    pub input: String,
    /// The steps, in order.
    pub steps: Vec<SagaStep>,
    /// The [failure hook](crate::saga::DurableSagaBuilder::on_failure), under the name `on_failure`. It is
    /// [`Pending`](SagaStepStatus::Pending) until it has run, and its attempts are in
    /// [`compensation`](SagaStep::compensation).
    pub on_failure: Option<SagaStep>,
    /// Why the instance has [failed](Self::failure) or [halted](Self::is_halted).
    pub cause: Option<FailureCause>,
    /// Whether its [current step](Self::current_step) has given up, at or after the
    /// [pivot](crate::saga::DurableStepBuilder::pivot). Its status stays [`Running`](SagaStatus::Running),
    /// but nothing runs until it is [resumed](crate::saga::SagaInstances::resume).
    pub is_halted: bool,
    /// Whether a process holds the lease.
    pub is_held: bool,
    /// When the instance can next be claimed: the end of its delay or lease. `None` once finished,
    /// and while it is halted.
    pub due_at: Option<SystemTime>,
    /// The deadline for its steps. `None` once its pivot may have happened.
    pub deadline_at: Option<SystemTime>,
    /// When it was created.
    pub created_at: SystemTime,
    /// When it was last written. For a finished instance, when it finished.
    pub updated_at: SystemTime,
    /// The error, if the stored state is unreadable. `steps` is then empty.
    pub fault: Option<String>,
    /// The reason, if the last worker that tried could not decode the input of the next step or
    /// compensation, or lacked the undo of a cancelled call. Workers try again at least once a minute.
    pub stranded: Option<String>,
    /// When the [current step](Self::current_step) stops waiting for its condition or reply. `None`
    /// unless the instance is [waiting](SagaStatus::Waiting).
    pub waits_until: Option<SystemTime>,
    /// Whether it was [abandoned](crate::saga::SagaInstances::abandon). Its status is then
    /// [`Compensated`](SagaStatus::Compensated), although its compensations did not run.
    pub is_abandoned: bool,
    /// Whether [`SagaInstances::cancel`](crate::saga::SagaInstances::cancel) would accept it now.
    pub is_cancellable: bool,
    /// The name of the failed step, and whether its error was fatal.
    failed: Option<(String, bool)>,
    /// The name of the step that is being retried.
    retrying: Option<String>,
}

/// A step of an instance.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SagaStep {
    /// The step's name.
    pub name: String,
    /// The step's status.
    pub status: SagaStepStatus,
    /// The output, as JSON.
    pub made: Option<String>,
    /// Attempts to run the step.
    pub attempts: StepAttempts,
    /// Attempts to run its compensation or in-doubt handler.
    pub compensation: StepAttempts,
    /// Whether the step may have taken effect despite failing.
    pub is_in_doubt: bool,
    /// Whether it is the saga's [pivot](crate::saga::DurableStepBuilder::pivot).
    pub is_pivot: bool,
    /// The note recorded on manual resolution.
    pub note: Option<String>,
    /// Whether its wait has timed out, so that its output is that of `on_timeout`.
    #[doc(hidden)]
    pub has_timed_out: bool,
    /// Whether it is known to be an external step.
    #[doc(hidden)]
    pub is_call: bool,
    /// Whether it is a step that waits for a condition.
    #[doc(hidden)]
    pub is_wait: bool,
}

/// The status of a step in an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SagaStepStatus {
    /// The compensation succeeded.
    Compensated,
    /// The step succeeded.
    Done,
    /// The step failed.
    Failed,
    /// The step has not started, is running, is waiting for a retry or has halted.
    Pending,
    /// The step was resolved manually.
    Resolved,
    /// The compensation failed, or the step is in doubt and has no in-doubt handler.
    Unresolved,
    /// The step is waiting for its condition, or for the reply to its message.
    Waiting,
}

/// Attempt statistics for a step or compensation.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct StepAttempts {
    /// Attempts started.
    pub begun: u32,
    /// Attempts that failed.
    pub failed: u32,
    /// Attempts that ended in a crash or an expired lease.
    pub crashed: u32,
    /// Whether the store records an attempt in progress.
    pub is_under_way: bool,
    /// The most recent failure reason.
    pub failure: Option<String>,
    /// When the first attempt started.
    pub first_at: Option<SystemTime>,
    /// When the last attempt ended.
    pub ended_at: Option<SystemTime>,
}

impl SagaInstance {
    /// For the CLI's own queries. Not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn from_stored(stored: StoredSaga) -> Self {
        let mut instance = Self {
            saga: stored.saga.clone(),
            id: key::id_or_key(&stored.saga, &stored.key).to_owned(),
            status: stored.status,
            input: String::new(),
            steps: Vec::new(),
            on_failure: None,
            cause: None,
            is_halted: false,
            is_held: stored.is_held,
            due_at: stored.due_at,
            deadline_at: stored.deadline_at,
            created_at: stored.created_at,
            updated_at: stored.updated_at,
            fault: None,
            stranded: stranded_reason(&stored.state),
            waits_until: None,
            is_abandoned: false,
            is_cancellable: false,
            failed: None,
            retrying: None,
        };
        match Journal::of(&stored) {
            Ok(journal) => instance.add_progress(&stored, journal),
            Err(error) => instance.fault = Some(error.to_string()),
        }
        instance
    }

    fn add_progress(&mut self, stored: &StoredSaga, journal: Journal) {
        self.deadline_at = journal.deadline_of(stored);
        self.waits_until = waits_until(stored, &journal);
        self.is_abandoned = journal.is_abandoned();
        self.is_cancellable = cancellation::step_at_rest(stored, &journal).is_some();
        self.cause = journal.cause();
        self.is_halted = journal.halted;
        let failed = journal.failed.map(|step| &journal.steps[step]);
        self.failed = failed.map(|entry| (entry.name.clone(), entry.action.fatal));
        let retrying = journal.retrying().filter(|_| !stored.status.is_over());
        self.retrying = retrying.map(|action| journal.steps[action.step()].label().to_owned());
        for (index, entry) in journal.steps.into_iter().enumerate() {
            let is_hook = entry.is_hook();
            let step = SagaStep::from_entry(entry, stored.status, journal.pivot == Some(index));
            if is_hook {
                self.on_failure = Some(step);
            } else {
                self.steps.push(step);
            }
        }
        self.input = journal.input.into();
    }

    /// The step that is running, waiting, halted or next to run. `None` once the instance has completed or
    /// [failed](Self::failure).
    #[must_use]
    pub fn current_step(&self) -> Option<&SagaStep> {
        self.steps.iter().find(|step| step.made.is_none()).filter(|_| self.failed.is_none())
    }

    /// The failure that started the compensation. `None` while a step is still being retried, or has
    /// halted. After a [`cancel`](crate::saga::DurableSaga::cancel), its reason is `cancelled: ` and yours.
    /// Branch on [`cause`](Self::cause), and not on that text.
    #[must_use]
    pub fn failure(&self) -> Option<StepFailure> {
        let (failed, is_fatal) = self.failed.as_ref()?;
        let SagaStep { name, attempts, is_in_doubt, .. } = self.step(failed)?;
        let reason = attempts.failure.clone().unwrap_or_else(|| "no reason given".to_owned());
        let error =
            if *is_fatal { HandlerError::fatal(reason) } else { HandlerError::transient(reason) };
        let step = name.as_str().into();
        Some(StepFailure::new(step, StepPhase::Action, attempts.begun, *is_in_doubt, error))
    }

    /// Whether its [pivot](crate::saga::DurableStepBuilder::pivot) has succeeded, so that it can no longer
    /// be cancelled.
    #[must_use]
    pub fn is_past_pivot(&self) -> bool {
        self.steps.iter().any(|step| step.is_pivot && step.made.is_some())
    }

    /// The step that keeps failing and will be tried again, with the attempts at it or at its
    /// compensation. It has failed at least twice, over at least 30 seconds, or has asked to
    /// [wait](crate::retry_after) for five minutes or more.
    #[must_use]
    pub fn retrying(&self) -> Option<(&SagaStep, &StepAttempts)> {
        let step = self.step(self.retrying.as_ref()?)?;
        Some((step, if self.failed.is_some() { &step.compensation } else { &step.attempts }))
    }

    /// Finds a step, or the failure hook, by name.
    #[must_use]
    pub fn step(&self, name: &str) -> Option<&SagaStep> {
        self.steps.iter().chain(&self.on_failure).find(|step| step.name == name)
    }

    /// The steps that need manual resolution, and the failure hook if it does.
    pub fn unresolved(&self) -> impl Iterator<Item = &SagaStep> {
        let steps = self.steps.iter().chain(&self.on_failure);
        steps.filter(|step| step.status == SagaStepStatus::Unresolved)
    }
}

fn waits_until(stored: &StoredSaga, journal: &Journal) -> Option<SystemTime> {
    let step = journal.current_step().filter(|_| stored.status == SagaStatus::Waiting)?;
    let Some(wait) = &journal.steps[step].wait else {
        // A message step is due when its reply has timed out.
        return stored.due_at.filter(|_| !stored.is_held);
    };
    wait.until.and_then(from_micros).into_iter().chain(journal.deadline_of(stored)).min()
}

impl SagaStep {
    fn from_entry(entry: StepEntry, instance: SagaStatus, is_pivot: bool) -> Self {
        let status = match entry.stage {
            // The hook is stored as the compensation of a step that is done.
            Stage::Done if entry.is_hook() => SagaStepStatus::Pending,
            Stage::Undone if entry.is_hook() => SagaStepStatus::Done,
            Stage::Pending if entry.awaits_condition() => SagaStepStatus::Waiting,
            // The worker found no in-doubt handler for it.
            Stage::Failed if entry.action.in_doubt && instance == SagaStatus::Unresolved => {
                SagaStepStatus::Unresolved
            }
            Stage::Pending => SagaStepStatus::Pending,
            Stage::Waiting => SagaStepStatus::Waiting,
            Stage::Done => SagaStepStatus::Done,
            Stage::Failed => SagaStepStatus::Failed,
            Stage::Undone => SagaStepStatus::Compensated,
            Stage::Unresolved => SagaStepStatus::Unresolved,
            Stage::Resolved => SagaStepStatus::Resolved,
        };
        Self {
            name: entry.label().to_owned(),
            is_call: entry.is_call(),
            is_wait: entry.wait.is_some(),
            status,
            made: entry.made.map(String::from),
            is_in_doubt: entry.action.in_doubt,
            attempts: StepAttempts::from_log(entry.action),
            compensation: StepAttempts::from_log(entry.undo),
            is_pivot,
            note: entry.note,
            has_timed_out: entry.wait.is_some_and(|wait| wait.timed_out),
        }
    }
}

impl StepAttempts {
    fn from_log(log: AttemptLog) -> Self {
        Self {
            begun: log.begun,
            failed: log.failed,
            crashed: log.crashed,
            is_under_way: log.under_way,
            failure: log.reason,
            first_at: log.first_at.and_then(from_micros),
            ended_at: log.ended_at.and_then(from_micros),
        }
    }
}
