//! The definition of a durable saga, and the decisions that follow from it. Nothing here does I/O.

use std::{
    sync::{Arc, atomic::AtomicUsize},
    time::{Duration, SystemTime},
};

use super::{
    claims::Claims,
    journal::{Journal, NextAction, Stage, unreadable_state},
    key::{self, Outline},
    signal::Signal,
    step_fn::StepFn,
    store::{SagaNext, SagaWrite, StoredSaga},
    stranded::Unreadable,
};
use crate::{
    error::{Error, ErrorKind, Result},
    saga::{attempts::Limits, step::StepOptions},
    transport::MemoryBroker,
    util::sync::Mutex,
};

/// The state that the handles and workers of one durable saga share.
pub(super) struct Engine<S> {
    pub(super) saga: Arc<str>,
    pub(super) steps: Vec<Step<S>>,
    /// Identifies the list of steps. Only instances with the same fingerprint are claimed.
    pub(super) fingerprint: String,
    pub(super) store: S,
    pub(super) settings: Settings,
    pub(super) signal: Signal,
    pub(super) claims: Arc<Claims>,
    /// The number of instances that are retrying a save while the store is unavailable.
    pub(super) unsaved: AtomicUsize,
    pub(super) unreadable: Arc<Unreadable>,
    /// The broker that may inject reruns in a test.
    pub(super) faults: Mutex<Option<MemoryBroker>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) lease: Duration,
    pub(super) deadline: Option<Duration>,
    pub(super) max_crashes: u32,
}

pub(super) struct Step<S> {
    pub(super) options: StepOptions,
    pub(super) action: StepFn<S>,
    pub(super) compensation: Option<StepFn<S>>,
    pub(super) in_doubt: Option<StepFn<S>>,
    /// Stands in for both `compensation` and `in_doubt`, and receives the step's input.
    pub(super) undo: Option<StepFn<S>>,
    /// Checks that a reply has the step's output type. Only message steps have one.
    pub(super) check_reply: Option<fn(&str) -> Result<()>>,
    /// How long the step waits for `action` to return an output. Only waiting steps have one.
    pub(super) wait_limit: Option<Duration>,
    /// Replaces `action` once the wait has timed out.
    pub(super) on_timeout: Option<StepFn<S>>,
}

impl<S> Step<S> {
    pub(super) fn name(&self) -> &str {
        &self.options.name
    }

    pub(super) fn outline(&self) -> Outline<'_> {
        Outline { name: self.name(), waits: self.wait_limit.is_some() }
    }

    pub(super) fn sends_messages(&self) -> bool {
        let functions = [Some(&self.action), self.compensation.as_ref(), self.in_doubt.as_ref()];
        functions.into_iter().flatten().any(|function| matches!(function, StepFn::Message(_)))
    }

    /// The compensation of a completed step, or the in-doubt handler of a failed one.
    pub(super) fn compensation_at(&self, stage: Stage) -> Option<&StepFn<S>> {
        match stage {
            Stage::Done => self.compensation.as_ref().or(self.undo.as_ref()),
            Stage::Failed => self.in_doubt.as_ref().or(self.undo.as_ref()),
            _ => None,
        }
    }
}

impl<S> Engine<S> {
    pub(super) fn new(saga: String, store: S, settings: Settings, steps: Vec<Step<S>>) -> Self {
        let fingerprint = key::fingerprint(steps.iter().map(Step::outline));
        Self {
            saga: saga.into(),
            steps,
            fingerprint,
            store,
            settings,
            signal: Signal::new(),
            claims: Arc::default(),
            unsaved: AtomicUsize::new(0),
            unreadable: Arc::default(),
            faults: Mutex::default(),
        }
    }

    pub(super) fn step_names(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().map(Step::name)
    }

    pub(super) fn limits(&self, action: NextAction) -> &Limits {
        let options = &self.steps[action.step()].options;
        if action.is_compensation() { &options.compensation_limits } else { &options.limits }
    }

    /// Whether an interrupted attempt at `action` leaves its step in doubt.
    pub(super) fn leaves_doubt(&self, action: NextAction) -> bool {
        !action.is_compensation() && !self.steps[action.step()].action.is_fenced()
    }

    /// `None` if the instance is finished.
    pub(super) fn next_action(&self, journal: &Journal) -> Option<NextAction> {
        journal.next_action(|index, stage| {
            self.steps.get(index).is_some_and(|step| step.compensation_at(stage).is_some())
        })
    }

    /// The write that follows an attempt. It keeps the lease and records the next attempt as
    /// started, unless the instance is finished or `release` is set.
    pub(super) fn next_write(
        &self,
        journal: &mut Journal,
        now: SystemTime,
        release: bool,
    ) -> SagaWrite {
        let action = self.next_action(journal);
        let next = match action {
            None => SagaNext::Never,
            Some(_) if release => SagaNext::After(Duration::ZERO),
            Some(action) => {
                journal.start_attempt(action, now);
                SagaNext::Keep(self.settings.lease)
            }
        };
        journal.to_write(action, next)
    }

    /// Records that `action` has failed permanently.
    pub(super) fn give_up(&self, journal: &mut Journal, action: NextAction) {
        let handler = self.steps[action.step()].compensation_at(Stage::Failed);
        journal.give_up(action, handler.is_some());
    }

    /// Parses an instance's journal, and checks that it lists this saga's steps.
    pub(super) fn read_journal(&self, stored: &StoredSaga) -> Result<Journal> {
        let journal = Journal::of(stored)?;
        if !journal.step_names().eq(self.step_names()) {
            return Err(unreadable_state(stored, "the steps do not match the stored fingerprint"));
        }
        Ok(journal)
    }

    /// Fails for an instance that was started with a different list of steps.
    pub(super) fn check_fingerprint(&self, stored: &StoredSaga) -> Result<()> {
        if stored.steps == self.fingerprint {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Conflict, self.describe_mismatch(stored)))
    }

    /// The message for an instance that was started with a different list of steps.
    pub(super) fn describe_mismatch(&self, stored: &StoredSaga) -> String {
        let stored_steps = match Journal::of(stored) {
            Ok(journal) => journal.step_names().collect::<Vec<_>>().join(", "),
            Err(_) => "unreadable".to_owned(),
        };
        format!(
            "cannot resume instance {:?} of saga \"{}\": it was started with the steps \
             [{stored_steps}], but this process has [{}]; it is left unchanged. Finish it with the \
             original steps or abandon it, and rename a saga when its steps change",
            key::id_or_key(&self.saga, &stored.key),
            self.saga,
            self.step_names().collect::<Vec<_>>().join(", ")
        )
    }
}
