//! Counts the instances and steps that end, by outcome and cause.

use super::Engine;
use crate::saga::durable::{
    journal::{Journal, cause::FailureCause},
    store::{SagaWrite, StoredSaga, status::SagaStatus},
};
use crate::telemetry::{is_recording, saga_endings};

const STEP_COMPLETED: &str = "completed";
/// A cancelled or abandoned step says nothing about whether the step works.
const STEP_FAILURES: [FailureCause; 4] =
    [FailureCause::Deadline, FailureCause::Failed, FailureCause::Refused, FailureCause::TimedOut];

/// Creates a saga's series at zero. Prometheus sees no increase in the first sample of a series.
pub(crate) fn register<S>(engine: &Engine<S>) {
    let saga = &*engine.saga;
    for step in engine.definitions().flat_map(|definition| definition.step_names()) {
        saga_endings::add_step(saga, step, STEP_COMPLETED, 0);
        for cause in STEP_FAILURES {
            saga_endings::add_step(saga, step, cause.as_str(), 0);
        }
    }
    add(saga, SagaStatus::Completed, None, 0);
    for cause in FailureCause::ALL {
        add(saga, SagaStatus::Compensated, Some(cause), 0);
        add(saga, SagaStatus::Unresolved, Some(cause), 0);
    }
}

pub(crate) fn count(saga: &str, status: SagaStatus, journal: &Journal) {
    add(saga, status, journal.cause(), 1);
}

/// Counts the current step of `before`, if it has completed or given up in `after`.
pub(crate) fn count_step(saga: &str, before: &Journal, after: &Journal) {
    let current = before.current_step().filter(|_| is_recording());
    let Some(entry) = current.and_then(|step| after.steps.get(step)) else { return };
    let outcome = match after.cause {
        _ if entry.made.is_some() => STEP_COMPLETED,
        Some(cause) if !before.halted && STEP_FAILURES.contains(&cause) => cause.as_str(),
        _ => return,
    };
    saga_endings::add_step(saga, &entry.name, outcome, 1);
}

/// Counts a change that ends a step or an instance without a runner, such as a reply.
pub(crate) fn count_change(stored: &StoredSaga, write: &SagaWrite) {
    if stored.status.is_over() || !is_recording() {
        return;
    }
    let Ok(after) = Journal::parse(&write.state) else { return };
    if let Ok(before) = Journal::of(stored) {
        count_step(&stored.saga, &before, &after);
    }
    if write.status.is_over() {
        count(&stored.saga, write.status, &after);
    }
}

fn add(saga: &str, status: SagaStatus, cause: Option<FailureCause>, amount: u64) {
    if is_recording() {
        let cause = cause.map_or("none", FailureCause::as_str);
        saga_endings::add(saga, &status.to_string(), cause, amount);
    }
}
