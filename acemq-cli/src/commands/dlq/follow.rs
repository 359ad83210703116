//! Running a replay or discard in a terminal.

use std::time::Duration;

use acemq::replay::{ReplayBuilder, ReplayOutcome, ReplayReason};

use crate::{
    context::Context,
    exit::Exit,
    failure::{Failure, Result},
};

/// The update interval of the progress bar.
const TICK: Duration = Duration::from_millis(100);

/// Runs the replay with a progress bar until it ends or is interrupted.
pub(crate) async fn follow(
    replay: ReplayBuilder,
    total: u64,
    what: &'static str,
    context: &Context,
) -> Result<ReplayOutcome> {
    let bar = context.output.progress(Some(total), what);
    let replay = replay.start()?;
    loop {
        tokio::select! {
            outcome = replay.outcome() => return Ok(outcome),
            () = context.interrupt.requested() => return Ok(replay.close().await),
            () = tokio::time::sleep(TICK) => {
                let progress = replay.progress();
                bar.set(progress.moved + progress.skipped);
            }
        }
    }
}

/// Why the replay has reached neither its limit nor the end of its queue.
pub(crate) fn ended_early(outcome: &ReplayOutcome) -> Option<Failure> {
    match (outcome.error(), outcome.reason) {
        (Some(error), _) => Some(Failure::new(Exit::of(error.kind()), error.to_string())),
        (None, ReplayReason::Cancelled) => Some(Failure::interrupted()),
        (None, ReplayReason::Deadline) => Some(Failure::new(Exit::TimedOut, "timed out")),
        (None, _) => None,
    }
}
