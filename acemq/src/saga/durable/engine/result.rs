//! Converts the journal of a finished instance to a [`SagaResult`].

use std::sync::Arc;

use serde::de::DeserializeOwned;

use crate::saga::durable::journal::{
    Journal,
    entry::{Stage, StepEntry},
    halt::Halt,
};
use crate::{
    codec::from_json,
    error::{Error, HandlerError, Result},
    saga::{
        failure::{StepFailure, StepPhase},
        result::SagaResult,
    },
};

pub(crate) fn from_journal<Out: DeserializeOwned>(
    saga: &Arc<str>,
    key: &str,
    journal: &Journal,
) -> Result<SagaResult<Out>> {
    if let Some(halt) = Halt::of(journal) {
        return Err(halt.to_error(key));
    }
    let output = match journal.failed {
        Some(index) => Err(failure(&journal.steps[index], StepPhase::Action)),
        None => Ok(decode_output(key, journal)?),
    };
    let completed = journal.steps.iter().filter(|entry| entry.made.is_some());
    let reversed = || journal.steps.iter().rev();
    // An operator who abandons an instance from its pivot on finishes it by hand, and undoes nothing.
    let is_undone = journal.pivot.is_none_or(|pivot| journal.steps[pivot].stage != Stage::Resolved);
    let compensated = reversed()
        .filter(|entry| is_undone && matches!(entry.stage, Stage::Undone | Stage::Resolved));
    let unresolved = reversed().filter(|entry| entry.needs_resolution() && entry.undo.begun > 0);
    Ok(SagaResult {
        saga: Arc::clone(saga),
        output,
        completed: step_names(completed),
        compensated: step_names(compensated),
        unresolved: unresolved.map(|entry| failure(entry, StepPhase::Compensation)).collect(),
    })
}

fn step_names<'j>(entries: impl Iterator<Item = &'j StepEntry>) -> Vec<String> {
    entries.filter(|entry| !entry.is_hook()).map(|entry| entry.name.clone()).collect()
}

fn decode_output<Out: DeserializeOwned>(key: &str, journal: &Journal) -> Result<Out> {
    let output = journal.steps.last().and_then(|entry| entry.made.as_deref());
    from_json(output.unwrap_or("null")).map_err(|error| {
        let text = format!(
            "cannot decode the output of saga {key}: the saga is complete, but the stored value \
             does not match its output type: {error}"
        );
        Error::new(error.kind(), text)
    })
}

fn failure(entry: &StepEntry, phase: StepPhase) -> StepFailure {
    let is_action = phase == StepPhase::Action;
    let log = if is_action { &entry.action } else { &entry.undo };
    let reason = log.reason().to_owned();
    let error =
        if log.fatal { HandlerError::fatal(reason) } else { HandlerError::transient(reason) };
    StepFailure::new(entry.label().into(), phase, log.begun, log.in_doubt && is_action, error)
}
