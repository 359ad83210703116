//! Cancels an instance by recording its current step as failed. Workers then compensate it as after
//! any other failure, including those of older releases. Nothing here does I/O.

use std::time::Duration;

use super::{
    journal::{Failure, Journal, NextAction, Stage},
    store::{SagaWrite, StoredSaga},
};

/// The current step of an unleased instance, if cancelling it is safe without its definition.
pub(super) fn step_at_rest(stored: &StoredSaga, journal: &Journal) -> Option<usize> {
    let step = journal.current_step().filter(|_| !stored.is_held && !stored.status.is_over())?;
    (!has_unsaved_attempt(stored, journal, step)).then_some(step)
}

/// Whether an attempt may have started, of which only the kind of step tells if it has an effect.
pub(super) fn has_unsaved_attempt(stored: &StoredSaga, journal: &Journal, step: usize) -> bool {
    let entry = &journal.steps[step];
    if entry.wait.is_some() || entry.stage == Stage::Waiting {
        return false;
    }
    // A worker saves nothing between its claim and its first attempt.
    let is_running = entry.action.under_way || stored.claims > 0;
    is_running || (entry.action.crashed > 0 && !entry.action.in_doubt)
}

/// The write that cancels the instance at `step`, which is in doubt if it `may_have_effect`.
pub(super) fn fail(
    stored: &StoredSaga,
    mut journal: Journal,
    step: usize,
    may_have_effect: bool,
    reason: &str,
) -> SagaWrite {
    let action = NextAction::Run(step);
    let in_doubt = may_have_effect || journal.steps[step].stage == Stage::Waiting;
    let failure = Failure { reason: format!("cancelled: {reason}"), in_doubt, fatal: true };
    journal.record_failure(action, failure, stored.read_at);
    journal.give_up(action, true);
    // The holder drops its call by the end of the lease. An earlier undo could overtake that call.
    let lease_end = stored.due_at.filter(|_| may_have_effect && stored.is_held);
    let delay = lease_end.and_then(|end| end.duration_since(stored.read_at).ok());
    journal.hand_over(delay.unwrap_or(Duration::ZERO))
}
