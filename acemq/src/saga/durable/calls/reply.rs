//! Applies a reply to the message step that awaits it.

use std::time::{Duration, SystemTime};

use crate::saga::durable::{
    engine::{Engine, endings},
    journal::{
        Journal, NextAction, cause::FailureCause, entry::Stage, halt::Halt, progress::Failure,
    },
    steps::definition::{Definition, Step},
    store::{SagaStore, key},
};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::{Backoff, store_call::bounded_as},
};

/// The number of tries while the instance is leased or changes concurrently.
const MAX_UPDATE_TRIES: u32 = 8;
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(1_280);

/// The outcome of [`DurableSaga::reply`](crate::saga::DurableSaga::reply).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
#[non_exhaustive]
pub enum ReplyOutcome {
    /// The reply was accepted and the instance continues.
    Continued,
    /// The step already has a reply. Ignored.
    Duplicate,
    /// The step has already failed, or the instance has ended with a different list of steps.
    /// Ignored with a warning. The remote effect may remain unless
    /// [`when_in_doubt`](crate::saga::DurableStepBuilder::when_in_doubt) undoes it.
    Late,
    /// The step has not sent its message yet. Ignored with a warning.
    NotAwaited,
    /// No instance has this id. Ignored with a warning.
    Unknown,
}

pub(crate) enum Reply {
    /// The step's output, as JSON.
    Output(String),
    /// The reason why the step failed.
    Failed(String),
}

impl Reply {
    pub(crate) fn record(
        &self,
        journal: &mut Journal,
        index: usize,
        has_in_doubt_handler: bool,
        now: SystemTime,
    ) {
        let action = NextAction::Run(index);
        match self {
            Self::Output(output) => journal.record_success(action, output.clone(), now),
            Self::Failed(reason) => {
                let cause = FailureCause::Refused;
                // It answers one command, so after a resend the other may still take effect.
                let ruled_out = journal.attempts(action).begun == 1;
                let failure = Failure { ruled_out, ..Failure::fatal(cause, reason.clone(), false) };
                journal.record_failure(action, failure, now);
                journal.give_up(action, cause, has_in_doubt_handler);
            }
        }
    }
}

/// Stores `reply` with optimistic locking, and makes the instance due. It takes no lease.
pub(crate) async fn apply<S: SagaStore>(
    engine: &Engine<S>,
    id: &str,
    step: &str,
    reply: Reply,
) -> Result<ReplyOutcome> {
    let saga = &*engine.saga;
    let key = key::of(saga, id)?;
    let check = |definition| check(saga, definition, &key, step, &reply);
    if !engine.definitions().any(|definition| check(definition).is_ok()) {
        check(&engine.newest)?;
    }
    let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
    for _ in 0..MAX_UPDATE_TRIES {
        let Some(stored) = bounded_as("load a saga", || engine.store.find(&key)).await? else {
            tracing::warn!(%saga, id, step, "ignoring a reply for an unknown saga instance");
            return Ok(ReplyOutcome::Unknown);
        };
        // No version of the saga has a use for this reply, so it must not fail its consumer.
        if stored.status.is_over() && engine.definition_of(&stored).is_none() {
            log_ignored(saga, id, step, ReplyOutcome::Late);
            return Ok(ReplyOutcome::Late);
        }
        let definition = engine.require_definition(&stored)?;
        let index = check(definition)?;
        let mut journal = engine.read_journal(&stored)?;
        let outcome = classify(&journal, index);
        if outcome != ReplyOutcome::Continued {
            log_ignored(saga, id, step, outcome);
            return Ok(outcome);
        }
        // A lease holder is recording the reply timeout or resending the message, so wait for it.
        if !stored.is_held {
            let has_handler = definition.steps[index].compensation_at(Stage::Failed).is_some();
            reply.record(&mut journal, index, has_handler, stored.read_at);
            let write = definition.next_write(&mut journal, stored.read_at, true);
            if bounded_as("resume a saga", || engine.store.change(&stored, &write)).await? {
                tracing::debug!(%saga, id, step, "saga reply accepted");
                endings::count_change(&stored, &write);
                if let Some(halt) = Halt::of(&journal) {
                    halt.log(&key);
                }
                engine.signal.instance_changed(&key);
                return Ok(outcome);
            }
        }
        backoff.pause().await;
    }
    let text = format!(
        "cannot reply to the step \"{step}\" of saga {key}: the instance is leased or being \
         updated; try again"
    );
    Err(Error::new(ErrorKind::Timeout, text))
}

/// Checks that `step` is a message step whose output has the reply's type, and returns its index.
pub(crate) fn check<S>(
    saga: &str,
    definition: &Definition<S>,
    key: &str,
    step: &str,
    reply: &Reply,
) -> Result<usize> {
    let index = message_step_index(saga, &definition.steps, step)?;
    if let (Reply::Output(output), Some(check)) = (reply, definition.steps[index].check_reply) {
        check(output).map_err(|error| {
            let text = format!(
                "cannot reply to the step \"{step}\" of saga {key}: wrong reply type: {error}"
            );
            Error::new(ErrorKind::Decode, text)
        })?;
    }
    Ok(index)
}

fn message_step_index<S>(saga: &str, steps: &[Step<S>], name: &str) -> Result<usize> {
    let expects_reply = |step: &Step<S>| step.check_reply.is_some();
    let index = steps.iter().position(|step| step.name() == name && expects_reply(step));
    index.ok_or_else(|| {
        let message_steps = steps.iter().filter(|step| expects_reply(step));
        let text = format!(
            "cannot reply to the step \"{name}\" of saga \"{saga}\": no step with this name \
             expects a reply; use one of [{}]",
            message_steps.map(Step::name).collect::<Vec<_>>().join(", ")
        );
        Error::new(ErrorKind::Config, text)
    })
}

fn log_ignored(saga: &str, id: &str, step: &str, outcome: ReplyOutcome) {
    match outcome {
        ReplyOutcome::Duplicate => {
            tracing::info!(saga, id, step, "ignoring a duplicate saga reply");
        }
        ReplyOutcome::Late => tracing::warn!(
            saga,
            id,
            step,
            "ignoring a late reply to a saga step that has already failed"
        ),
        _ => tracing::warn!(
            saga,
            id,
            step,
            "ignoring a reply to a saga step that has not sent its message"
        ),
    }
}

/// The outcome of a reply to the step at `index`.
pub(crate) fn classify(journal: &Journal, index: usize) -> ReplyOutcome {
    let Some(entry) = journal.steps.get(index) else { return ReplyOutcome::NotAwaited };
    match entry.stage {
        Stage::Waiting => ReplyOutcome::Continued,
        // The reply timed out, and the step awaits a retry or has halted. A reply to any attempt is
        // accepted.
        Stage::Pending if entry.action.in_doubt && journal.failed.is_none() => {
            ReplyOutcome::Continued
        }
        // It has halted at a refusal.
        Stage::Pending if journal.halted && entry.action.fatal => ReplyOutcome::Late,
        Stage::Pending => ReplyOutcome::NotAwaited,
        Stage::Done => ReplyOutcome::Duplicate,
        Stage::Undone | Stage::Unresolved | Stage::Resolved if entry.made.is_some() => {
            ReplyOutcome::Duplicate
        }
        Stage::Failed | Stage::Undone | Stage::Unresolved | Stage::Resolved => ReplyOutcome::Late,
    }
}
