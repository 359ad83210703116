//! A saga instance as an entry: its status, and what each step and compensation did.

use std::time::{Duration, SystemTime};

use acemq::saga::{SagaInstance, SagaStatus, SagaStep, SagaStepStatus, StepAttempts};
use acemq_sql::search::SagaSearch;

use super::{
    message::Cause,
    ranking::Rank,
    sources::{Sources, Table},
    state::State,
    story::{Entry, Kind, Link, Place, Step, Tone},
};
use crate::{
    commands::saga::{
        diagnosis::{Phase, diagnose},
        view::{decisive, is_cancelled, is_halted, is_hook, is_kept, name},
        way_out::Command,
    },
    output::{counted, elapsed},
    search::Match,
};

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
            .in_trouble(diagnose(&self.stored).needs_operator)
    }

    /// A step or compensation adds its messages when it starts.
    pub(super) fn as_cause(&self) -> Cause {
        let SagaInstance { steps, on_failure, created_at, updated_at, .. } = &self.stored;
        let steps = steps.iter().chain(on_failure);
        let starts = steps.flat_map(|step| [step.attempts.first_at, step.compensation.first_at]);
        (self.key.clone(), starts.flatten().chain([*created_at, *updated_at]).collect())
    }

    /// When a message step has used a reply. A timeout or cancellation leaves it in doubt instead.
    pub(super) fn answered_at(&self, step: &str) -> Option<SystemTime> {
        let step = self.stored.step(step)?;
        let is_refused = step.status == SagaStepStatus::Failed && !step.is_in_doubt;
        step.attempts.ended_at.filter(|_| step.made.is_some() || is_refused)
    }

    pub(super) fn entry(&self, sources: &Sources) -> Entry {
        let SagaInstance { steps, created_at, .. } = &self.stored;
        let actions = steps.iter().filter_map(|step| action(&self.stored, step));
        let undone = steps.iter().rev().filter(|step| !is_kept(&self.stored, step));
        let compensations = undone.filter_map(compensation);
        Entry {
            matched: self.matched.clone(),
            steps: vec![self.status(sources)],
            history: actions.chain(hook(&self.stored)).chain(compensations).collect(),
            ..Entry::new(Kind::Saga, Some(self.key.clone()), Some(*created_at))
        }
    }

    fn status(&self, sources: &Sources) -> Step {
        let Self { table, key, stored, .. } = self;
        let diagnosis = diagnose(stored);
        let (state, tone) = match diagnosis.phase {
            Phase::Abandoned => (State::Abandoned, Tone::Unknown),
            Phase::Halted(_) => (State::Halted, Tone::Bad),
            Phase::Completed => (State::Completed, Tone::Good),
            Phase::Compensated => (State::Compensated, Tone::Unknown),
            Phase::Compensating => (State::Compensating, Tone::Pending),
            Phase::AwaitsCondition | Phase::AwaitsReply => (State::Waiting, Tone::Pending),
            Phase::Unresolved => (State::Unresolved, Tone::Bad),
            Phase::Running => (State::Running, Tone::Pending),
        };
        let mut step = Step::new(state, tone, sources.place(table))
            .at(Some(stored.updated_at))
            .details(progress(stored))
            .details(stored.fault.as_ref().map(|fault| format!("but unreadable: {fault}")))
            .details(stored.stranded.as_ref().map(|reason| format!("stranded: {reason}")))
            .details(next_event(stored, diagnosis.overdue));
        let link = Link::Saga {
            table: table.name.clone(),
            saga: stored.saga.clone(),
            id: stored.id.clone(),
        };
        step.link = (table.database == 0).then_some(link);

        let Some(way) = diagnosis.ways_out.first().filter(|_| diagnosis.needs_operator) else {
            return step;
        };
        let (action, flags) = match way.command() {
            Some(Command::Saga(action, flags)) => (action, flags),
            Some(Command::Trace) | None => ("show", Vec::new()),
        };
        let command = sources.on_table(table, &format!("saga {action}"), &flags, Some(key));
        let database = &sources.names[table.database];
        step.tone = Tone::Bad;
        step.fix(format!("saga {key} in {database}: {}", way.advice()), command)
    }
}

/// The step that explains the status, and its failure.
fn progress(instance: &SagaInstance) -> Option<String> {
    let step = decisive(instance)?;
    let SagaStep { name, attempts, compensation, .. } = step;
    let (place, failure) = match instance.status {
        _ if is_hook(instance, step) => ("at the failure hook".to_owned(), &compensation.failure),
        _ if instance.is_abandoned => (format!("at step {name}"), &None),
        SagaStatus::Waiting => (format!("at step {name}"), &None),
        SagaStatus::Compensating | SagaStatus::Unresolved if compensation.begun > 0 => {
            (format!("at the compensation of step {name}"), &compensation.failure)
        }
        SagaStatus::Running => (format!("at step {name}"), &attempts.failure),
        _ if is_cancelled(instance, step) => (format!("at step {name}"), &attempts.failure),
        _ => (format!("after step {name} failed"), &attempts.failure),
    };
    Some(failure.iter().fold(place, |place, failure| format!("{place}: {failure}")))
}

fn next_event(instance: &SagaInstance, overdue: Option<Duration>) -> Option<String> {
    let until = |at: SystemTime| at.duration_since(SystemTime::now()).ok().map(elapsed);
    if let Some(late) = overdue {
        Some(format!("no worker has continued it for {}", elapsed(late)))
    } else if let Some(timeout) = instance.waits_until {
        Some(format!("times out in {}", until(timeout)?))
    } else {
        Some(format!("next attempt in {}", until(instance.due_at.filter(|_| !instance.is_held)?)?))
    }
}

/// `None` if the step has not started.
fn action(instance: &SagaInstance, step: &SagaStep) -> Option<Step> {
    let attempts = &step.attempts;
    let (state, tone) = match step.status {
        _ if step.made.is_some() && step.has_timed_out => (State::TimedOut, Tone::Unknown),
        _ if step.made.is_some() => (State::Done, Tone::Good),
        _ if is_halted(instance, step) => (State::Halted, Tone::Bad),
        SagaStepStatus::Waiting => (State::Waiting, Tone::Pending),
        SagaStepStatus::Pending if attempts.begun == 0 => return None,
        SagaStepStatus::Pending if attempts.is_under_way && instance.is_held => {
            (State::Running, Tone::Pending)
        }
        SagaStepStatus::Pending => (State::Retrying, Tone::Unknown),
        _ if is_cancelled(instance, step) => (State::Cancelled, Tone::Unknown),
        _ => (State::Failed, Tone::Bad),
    };
    let is_in_doubt = step.is_in_doubt && step.made.is_none();
    let row = with_attempts(state, tone, step, attempts);
    let row = row.details(step.is_pivot.then(|| "it is the pivot".to_owned()));
    let row = row.details(is_in_doubt.then(|| "it may have taken effect".to_owned()));
    Some(row.details((state == State::TimedOut).then(|| "the saga continued".to_owned())))
}

/// `None` if the saga has no failure hook, or it has not started.
fn hook(instance: &SagaInstance) -> Option<Step> {
    let hook = instance.on_failure.as_ref()?;
    let (state, tone) = match hook.status {
        SagaStepStatus::Done => (State::Done, Tone::Good),
        SagaStepStatus::Resolved if instance.is_abandoned => (State::Skipped, Tone::Unknown),
        SagaStepStatus::Resolved => (State::Resolved, Tone::Good),
        SagaStepStatus::Unresolved => (State::Unresolved, Tone::Bad),
        _ if hook.compensation.failed > 0 => (State::Retrying, Tone::Unknown),
        _ => return None,
    };
    let note = hook.note.as_ref().map(|note| format!("by hand: {note}"));
    let row = with_attempts(state, tone, hook, &hook.compensation).details(note);
    Some(Step { place: Place::Hook { hook: hook.name.clone() }, ..row })
}

/// `None` if nothing has undone the step, or needs to.
fn compensation(step: &SagaStep) -> Option<Step> {
    let (state, tone) = match step.status {
        SagaStepStatus::Compensated => (State::Compensated, Tone::Good),
        SagaStepStatus::Resolved => (State::Resolved, Tone::Good),
        SagaStepStatus::Unresolved => (State::Unresolved, Tone::Bad),
        _ if step.compensation.begun > 0 => (State::Compensating, Tone::Pending),
        _ => return None,
    };
    let note = step.note.as_ref().map(|note| format!("by hand: {note}"));
    Some(with_attempts(state, tone, step, &step.compensation).details(note))
}

fn with_attempts(state: State, tone: Tone, step: &SagaStep, attempts: &StepAttempts) -> Step {
    let StepAttempts { begun, crashed, failure, ended_at, .. } = attempts;
    let is_past = matches!(tone, Tone::Good) || matches!(state, State::Waiting | State::Running);
    // A reason that begins with the state would repeat it.
    let repeat = format!("{state}: ");
    let failure = failure.as_deref().map(|reason| reason.trim_prefix(&repeat));
    let label = if is_past { "last error: " } else { "" };
    Step::new(state, tone, Place::Step { step: step.name.clone() })
        .at(ended_at.filter(|_| state != State::Waiting))
        .details((*begun > 1).then(|| counted((*begun).into(), "attempt")))
        .details((*crashed > 0).then(|| format!("{crashed} crashed")))
        .details(failure.map(|failure| format!("{label}{failure}")))
}
