//! Records attempts and their outcomes in a journal. Nothing here does I/O.

use std::time::{Duration, SystemTime};

use super::{
    Journal, NextAction,
    cause::{ABANDONED, FailureCause},
    entry::{AttemptLog, LONG_DELAY, Stage, micros},
};
use crate::error::HandlerError;

const MAX_REASON_CHARS: usize = 1_000;

/// The failure of one attempt.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) cause: FailureCause,
    pub(crate) reason: String,
    pub(crate) in_doubt: bool,
    pub(crate) fatal: bool,
    /// Whether no earlier attempt took effect either, or still can.
    pub(crate) ruled_out: bool,
    /// The least delay before a retry.
    pub(crate) retry_after: Duration,
    /// Whether it does not count as a failure, and waits for exactly that delay.
    pub(crate) is_snooze: bool,
}

impl Failure {
    pub(crate) fn new(error: &HandlerError, in_doubt: bool) -> Self {
        let fatal = error.is_fatal();
        let cause = if fatal { FailureCause::Refused } else { FailureCause::Failed };
        Self {
            cause,
            reason: error.to_string(),
            in_doubt,
            fatal,
            ruled_out: error.ruled_out,
            retry_after: error.retry_after.unwrap_or_default(),
            is_snooze: error.is_snooze && !fatal,
        }
    }

    /// A failure that is not retried.
    pub(crate) fn fatal(cause: FailureCause, reason: String, in_doubt: bool) -> Self {
        Self {
            cause,
            reason,
            in_doubt,
            fatal: true,
            ruled_out: false,
            retry_after: Duration::ZERO,
            is_snooze: false,
        }
    }
}

impl Journal {
    /// Records the first attempt as started, for an insert whose caller runs the instance.
    pub(crate) fn with_first_attempt(mut self) -> Self {
        if let Some(first) = self.steps.iter_mut().find(|entry| !entry.is_hook()) {
            first.action.under_way = true;
            first.action.begun = 1;
        }
        self
    }

    /// Sets the start time of that first attempt, which is unknown until the store has inserted it.
    pub(crate) fn set_start_time(&mut self, time: SystemTime) {
        let first = self.steps.iter_mut().find(|entry| !entry.is_hook());
        if let Some(first) = first.filter(|first| first.action.begun > 0) {
            first.action.first_at.get_or_insert_with(|| micros(time));
        }
    }

    fn attempts_mut(&mut self, action: NextAction) -> &mut AttemptLog {
        let entry = &mut self.steps[action.step()];
        if action.is_compensation() { &mut entry.undo } else { &mut entry.action }
    }

    /// Counts the crashes since the last write: the attempt that was in progress, and one attempt
    /// for each of the `claims` before the current one. A crashed call leaves its step in doubt,
    /// whether this release makes one (`is_call`) or the release that crashed did.
    pub(crate) fn count_crashes(&mut self, action: NextAction, claims: u32, is_call: bool) {
        // The count is zero if this process has just inserted the instance.
        if claims == 0 || matches!(action, NextAction::AwaitReply(_)) {
            return;
        }
        let was_call = !action.is_compensation() && self.steps[action.step()].is_call();
        let earlier_claims = claims.saturating_sub(1);
        let log = self.attempts_mut(action);
        log.begun = log.begun.saturating_add(earlier_claims);
        let interrupted = earlier_claims + u32::from(log.under_way);
        log.crashed = log.crashed.saturating_add(interrupted);
        log.in_doubt |= log.crashed > 0 && (is_call || was_call);
        log.under_way = false;
    }

    /// Records an attempt as started, unless the previous write already did.
    pub(crate) fn start_attempt(&mut self, action: NextAction, now: SystemTime) {
        if matches!(action, NextAction::AwaitReply(_)) {
            return;
        }
        let log = self.attempts_mut(action);
        if !log.under_way {
            log.under_way = true;
            log.begun = log.begun.saturating_add(1);
            log.first_at.get_or_insert_with(|| micros(now));
        }
    }

    /// Reverts [`start_attempt`](Self::start_attempt), so that the attempt does not count.
    pub(crate) fn cancel_attempt(&mut self, action: NextAction) {
        let log = self.attempts_mut(action);
        if std::mem::take(&mut log.under_way) {
            log.begun = log.begun.saturating_sub(1);
        }
        if log.begun == 0 {
            log.first_at = None;
        }
    }

    /// Ends an attempt whose outcome is not saved.
    pub(crate) fn record_unsaved(&mut self, action: NextAction, in_doubt: bool) {
        let log = self.attempts_mut(action);
        log.under_way = false;
        log.in_doubt |= in_doubt;
    }

    /// Records a successful step or compensation. A compensation's output is discarded.
    pub(crate) fn record_success(&mut self, action: NextAction, output: String, now: SystemTime) {
        let entry = &mut self.steps[action.step()];
        if action.is_compensation() {
            entry.set_compensated(now);
        } else {
            entry.stage = Stage::Done;
            entry.made = Some(output.into());
            entry.action.end(now);
            self.end_halt();
        }
    }

    /// Records that messages were sent. A step then awaits its reply, and a compensation is done.
    pub(crate) fn record_sent(&mut self, action: NextAction, now: SystemTime) {
        let entry = &mut self.steps[action.step()];
        if action.is_compensation() {
            entry.set_compensated(now);
            return;
        }
        entry.stage = Stage::Waiting;
        let log = &mut entry.action;
        log.under_way = false;
        // A pivot counts its attempts from its first command, so that the count reveals a resend.
        // Earlier attempts had no effect, and an unanswered command leaves doubt.
        if self.pivot == Some(action.step()) && !log.in_doubt {
            *log = AttemptLog { begun: 1, first_at: log.first_at, ..AttemptLog::default() };
        }
    }

    /// Records a failed attempt. The caller then retries or [gives up](Self::give_up).
    pub(crate) fn record_failure(&mut self, action: NextAction, failure: Failure, now: SystemTime) {
        if !action.is_compensation() {
            self.steps[action.step()].stage = Stage::Pending;
        }
        // Elsewhere, doubt costs only an undo that finds nothing to do.
        let ends_doubt = failure.ruled_out && self.pivot == Some(action.step());
        let log = self.attempts_mut(action);
        log.failed = log.failed.saturating_add(u32::from(!failure.is_snooze));
        log.in_doubt = failure.in_doubt || (log.in_doubt && !ends_doubt);
        log.fatal = failure.fatal;
        log.long_delay = !failure.is_snooze && failure.retry_after >= LONG_DELAY;
        log.reason = Some(failure.reason.chars().take(MAX_REASON_CHARS).collect());
        log.end(now);
    }

    /// Fails the current step, and resolves it and every step that may still have an effect.
    pub(crate) fn abandon(&mut self, note: &str) {
        self.abandoned = true;
        if let Some(step) = self.current_step() {
            self.halted = false;
            self.failed = Some(step);
            self.cause = Some(FailureCause::Abandoned);
            let entry = &mut self.steps[step];
            entry.stage = Stage::Unresolved;
            entry.action.reason = Some(ABANDONED.to_owned());
            entry.action.fatal = true;
        }
        for entry in &mut self.steps {
            (entry.action.under_way, entry.undo.under_way) = (false, false);
            if entry.stage == Stage::Done || entry.needs_resolution() {
                entry.stage = Stage::Resolved;
                entry.note = Some(note.to_owned());
            }
        }
    }

    /// Records a permanent failure. A failed step starts the compensation of the earlier ones, or
    /// halts the instance if its pivot may have happened.
    pub(crate) fn give_up(
        &mut self,
        action: NextAction,
        cause: FailureCause,
        has_in_doubt_handler: bool,
    ) {
        let step = action.step();
        if action.is_compensation() {
            self.steps[step].stage = Stage::Unresolved;
            return;
        }
        self.cause = Some(cause);
        self.halted = self.may_be_past_pivot();
        if !self.halted {
            self.failed = Some(step);
            let entry = &mut self.steps[step];
            let is_unresolved = entry.action.in_doubt && !has_in_doubt_handler;
            entry.stage = if is_unresolved { Stage::Unresolved } else { Stage::Failed };
        }
    }

    /// Ends the halt at `step`, and gives it a fresh retry budget. Its doubt remains.
    pub(crate) fn resume(&mut self, step: usize, now: SystemTime) {
        self.end_halt();
        self.reset_retries(NextAction::Run(step), now);
    }

    /// Gives `action` a fresh retry budget.
    pub(crate) fn reset_retries(&mut self, action: NextAction, now: SystemTime) {
        let log = self.attempts_mut(action);
        let AttemptLog { begun, in_doubt, reason, .. } = std::mem::take(log);
        let first_at = Some(micros(now));
        *log = AttemptLog { begun, in_doubt, reason, first_at, ..AttemptLog::default() };
    }

    /// Makes the current waiting step start a new check, also if it has halted.
    pub(crate) fn check_again(&mut self, step: usize, now: SystemTime) {
        if self.halted {
            self.resume(step, now);
        }
        let wait = self.steps[step].wait.get_or_insert_default();
        wait.notified = wait.notified.wrapping_add(1);
        self.cancel_attempt(NextAction::Run(step));
    }

    fn end_halt(&mut self) {
        self.halted = false;
        self.cause = None;
    }
}
