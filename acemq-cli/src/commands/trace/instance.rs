//! A saga instance as an entry: its status, and what each step and compensation did.

use std::time::{Duration, SystemTime};

use acemq::{SagaInstance, SagaStatus, SagaStep, SagaStepStatus, StepAttempts};
use acemq_sql::search::SagaSearch;

use super::{
    message::Cause,
    ranking::Rank,
    sources::{Sources, Table},
    story::{Entry, Kind, Link, Place, Step, Tone},
};
use crate::{
    commands::saga::view::{OVERDUE, decisive, name},
    output::{counted, elapsed},
    search::Match,
};

/// How the reason for a cancellation begins.
const CANCELLED: &str = "cancelled: ";

pub(super) struct Instance<'a> {
    pub(super) table: &'a Table<dyn SagaSearch>,
    /// `SAGA/ID`, which is the correlation id of its messages.
    pub(super) key: String,
    stored: SagaInstance,
    matched: Option<Match>,
}

impl<'a> Instance<'a> {
    pub(super) fn new(
        table: &'a Table<dyn SagaSearch>,
        stored: SagaInstance,
        matched: Option<Match>,
    ) -> Self {
        Self { table, key: name(&stored), stored, matched }
    }

    pub(super) fn rank(&self) -> Rank {
        Rank::new(self.matched.as_ref(), Some(self.stored.created_at), &self.key)
    }

    /// A step or compensation adds its messages when it starts.
    pub(super) fn as_cause(&self) -> Cause {
        let SagaInstance { steps, created_at, updated_at, .. } = &self.stored;
        let starts =
            steps.iter().flat_map(|step| [step.attempts.first_at, step.compensation.first_at]);
        (self.key.clone(), starts.flatten().chain([*created_at, *updated_at]).collect())
    }

    /// Whether it awaits a reply, although none of its messages is held up.
    pub(super) fn misses_reply(&self, entries: &[Entry]) -> bool {
        // A step that waits for a condition has made no attempt.
        let awaits =
            |step: &SagaStep| step.status == SagaStepStatus::Waiting && step.attempts.begun > 0;
        let own = entries.iter().filter(|entry| entry.correlation_id.as_ref() == Some(&self.key));
        let is_held_up = own.flat_map(|entry| &entry.steps).any(Step::is_held_up);
        self.stored.current_step().is_some_and(awaits) && !is_held_up
    }

    /// When a message step has used a reply. A timeout or cancellation leaves it in doubt instead.
    pub(super) fn answered_at(&self, step: &str) -> Option<SystemTime> {
        let step = self.stored.step(step)?;
        let is_refused = step.status == SagaStepStatus::Failed && !step.is_in_doubt;
        step.attempts.ended_at.filter(|_| step.made.is_some() || is_refused)
    }

    pub(super) fn entry(&self, sources: &Sources) -> Entry {
        let SagaInstance { steps, is_held, created_at, .. } = &self.stored;
        let actions = steps.iter().filter_map(|step| action(step, *is_held));
        Entry {
            matched: self.matched.clone(),
            steps: vec![self.status(sources)],
            history: actions.chain(steps.iter().rev().filter_map(compensation)).collect(),
            ..Entry::new(Kind::Saga, Some(self.key.clone()), Some(*created_at))
        }
    }

    fn status(&self, sources: &Sources) -> Step {
        let Self { table, key, stored, .. } = self;
        let (state, tone) = match stored.status {
            _ if stored.is_abandoned => ("abandoned", Tone::Unknown),
            SagaStatus::Completed => ("completed", Tone::Good),
            SagaStatus::Compensated => ("compensated", Tone::Unknown),
            SagaStatus::Compensating => ("compensating", Tone::Pending),
            SagaStatus::Waiting => ("waiting", Tone::Pending),
            SagaStatus::Unresolved => ("unresolved", Tone::Bad),
            _ => ("running", Tone::Pending),
        };
        let mut step = Step::new(state, tone, sources.place(table))
            .at(Some(stored.updated_at))
            .details(progress(stored))
            .details(stored.fault.as_ref().map(|fault| format!("but unreadable: {fault}")))
            .details(stored.stranded.as_ref().map(|reason| format!("stranded: {reason}")))
            .details(next_event(stored));
        let link = Link::Saga {
            table: table.name.clone(),
            saga: stored.saga.clone(),
            id: stored.id.clone(),
        };
        step.link = Some(link).filter(|_| table.database == 0);

        let database = &sources.names[table.database];
        let can_retry = decisive(stored).is_some_and(|step| step.compensation.begun > 0);
        let is_stalled = stored.stranded.is_some() || overdue(stored).is_some();
        if tone == Tone::Bad && can_retry {
            let command = sources.on_table(table, "saga resolve", &["--retry"], Some(key));
            step.fix(format!("fix the cause, then retry the compensation in {database}"), command)
        } else if tone == Tone::Bad || is_stalled {
            let command = sources.on_table(table, "saga show", &[], Some(key));
            step.tone = Tone::Bad;
            step.fix(format!("see how to continue or end {key} in {database}"), command)
        } else {
            step
        }
    }
}

/// The step that explains the status, and its failure.
fn progress(instance: &SagaInstance) -> Option<String> {
    let SagaStep { name, attempts, compensation, .. } = decisive(instance)?;
    let (place, failure) = match instance.status {
        _ if instance.is_abandoned => (format!("at step {name}"), &None),
        SagaStatus::Waiting => (format!("at step {name}"), &None),
        SagaStatus::Compensating | SagaStatus::Unresolved if compensation.begun > 0 => {
            (format!("at the compensation of step {name}"), &compensation.failure)
        }
        SagaStatus::Running => (format!("at step {name}"), &attempts.failure),
        _ if is_cancelled(attempts) => (format!("at step {name}"), &attempts.failure),
        _ => (format!("after step {name} failed"), &attempts.failure),
    };
    Some(failure.iter().fold(place, |place, failure| format!("{place}: {failure}")))
}

fn is_cancelled(attempts: &StepAttempts) -> bool {
    attempts.failure.as_ref().is_some_and(|reason| reason.starts_with(CANCELLED))
}

fn overdue(instance: &SagaInstance) -> Option<Duration> {
    instance.due_at?.elapsed().ok().filter(|late| *late > OVERDUE)
}

fn next_event(instance: &SagaInstance) -> Option<String> {
    let until = |at: SystemTime| at.duration_since(SystemTime::now()).ok().map(elapsed);
    if let Some(late) = overdue(instance) {
        Some(format!("no worker has continued it for {}", elapsed(late)))
    } else if let Some(timeout) = instance.waits_until {
        Some(format!("times out in {}", until(timeout)?))
    } else {
        Some(format!("next attempt in {}", until(instance.due_at.filter(|_| !instance.is_held)?)?))
    }
}

/// `None` if the step has not started.
fn action(step: &SagaStep, is_held: bool) -> Option<Step> {
    let attempts = &step.attempts;
    let (state, tone) = match step.status {
        _ if step.made.is_some() && step.has_timed_out => ("timed out", Tone::Unknown),
        _ if step.made.is_some() => ("done", Tone::Good),
        SagaStepStatus::Waiting => ("waiting", Tone::Pending),
        SagaStepStatus::Pending if attempts.begun == 0 => return None,
        SagaStepStatus::Pending if attempts.is_under_way && is_held => ("running", Tone::Pending),
        SagaStepStatus::Pending => ("retrying", Tone::Unknown),
        _ if is_cancelled(attempts) => ("cancelled", Tone::Unknown),
        _ => ("failed", Tone::Bad),
    };
    let is_in_doubt = step.is_in_doubt && step.made.is_none();
    let row = with_attempts(state, tone, step, attempts);
    let row = row.details(is_in_doubt.then(|| "it may have taken effect".to_owned()));
    Some(row.details((state == "timed out").then(|| "the saga continued".to_owned())))
}

/// `None` if nothing has undone the step, or needs to.
fn compensation(step: &SagaStep) -> Option<Step> {
    let (state, tone) = match step.status {
        SagaStepStatus::Compensated => ("compensated", Tone::Good),
        SagaStepStatus::Resolved => ("resolved", Tone::Good),
        SagaStepStatus::Unresolved => ("unresolved", Tone::Bad),
        _ if step.compensation.begun > 0 => ("compensating", Tone::Pending),
        _ => return None,
    };
    let note = step.note.as_ref().map(|note| format!("by hand: {note}"));
    Some(with_attempts(state, tone, step, &step.compensation).details(note))
}

fn with_attempts(
    state: &'static str,
    tone: Tone,
    step: &SagaStep,
    attempts: &StepAttempts,
) -> Step {
    let StepAttempts { begun, crashed, failure, ended_at, .. } = attempts;
    let is_past = matches!(tone, Tone::Good) || matches!(state, "waiting" | "running");
    let failure = failure.as_ref().map(|reason| reason.trim_start_matches(CANCELLED));
    let label = if is_past { "last error: " } else { "" };
    Step::new(state, tone, Place::Step { step: step.name.clone() })
        .at(ended_at.filter(|_| state != "waiting"))
        .details((*begun > 1).then(|| counted((*begun).into(), "attempt")))
        .details((*crashed > 0).then(|| format!("{crashed} crashed")))
        .details(failure.map(|failure| format!("{label}{failure}")))
}
