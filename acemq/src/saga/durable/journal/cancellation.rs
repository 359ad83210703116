//! Cancels an instance by recording its current step as failed. Workers then compensate it as after
//! any other failure. Nothing here does I/O.

use std::time::{Duration, SystemTime};

use super::{
    Journal, NextAction,
    cause::FailureCause,
    entry::{Stage, micros},
    progress::Failure,
};
use crate::saga::durable::store::{SagaWrite, StoredSaga};
use crate::util::clock::CENTURY;

/// The current step of an unleased instance, if cancelling it is safe without its definition.
pub(crate) fn step_at_rest(stored: &StoredSaga, journal: &Journal) -> Option<usize> {
    let step = journal.current_step().filter(|_| !stored.is_held && !stored.status.is_over())?;
    (!has_unsaved_attempt(stored, journal, step) && !journal.may_be_past_pivot()).then_some(step)
}

/// Whether an attempt may have started, of which only the kind of step tells if it has an effect.
pub(crate) fn has_unsaved_attempt(stored: &StoredSaga, journal: &Journal, step: usize) -> bool {
    let entry = &journal.steps[step];
    if entry.wait.is_some() || entry.stage == Stage::Waiting {
        return false;
    }
    // A worker saves nothing between its claim and its first attempt.
    let is_running = entry.action.under_way || stored.claims > 0;
    is_running || (entry.action.crashed > 0 && !entry.action.in_doubt)
}

/// When an unsaved call that can outlast its lease by `overrun` has certainly ended. Its holder drops
/// it by the end of the lease, but the other system may work on it until its timeout.
pub(crate) fn call_end(stored: &StoredSaga, overrun: Duration) -> SystemTime {
    let due_at = stored.due_at.unwrap_or(stored.read_at);
    let lease_end = if stored.is_held { due_at } else { due_at.min(stored.read_at) };
    lease_end + overrun.min(CENTURY)
}

/// The write that cancels the instance at `step`. If that interrupts a call, the step is in doubt, and
/// compensation waits for `call_end`, because an earlier undo could overtake the call.
pub(crate) fn fail(
    stored: &StoredSaga,
    mut journal: Journal,
    step: usize,
    call_end: Option<SystemTime>,
    reason: &str,
) -> SagaWrite {
    let action = NextAction::Run(step);
    let in_doubt = call_end.is_some() || journal.steps[step].stage == Stage::Waiting;
    let failure = Failure::fatal(FailureCause::Cancelled, format!("cancelled: {reason}"), in_doubt);
    journal.record_failure(action, failure, stored.read_at);
    journal.give_up(action, FailureCause::Cancelled, true);
    journal.call_ends_at = call_end.map(micros);
    let delay = call_end.and_then(|end| end.duration_since(stored.read_at).ok());
    journal.hand_over(delay.unwrap_or(Duration::ZERO))
}

/// Whether the call that a cancellation interrupted may still be running.
pub(crate) fn awaits_call(stored: &StoredSaga, journal: &Journal) -> bool {
    journal.call_ends_at.is_some_and(|end| end > micros(stored.read_at))
}
