//! A journal's entry: the progress of one step. Its field and variant names are the stored format.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::nested_json::NestedJson;

/// The name by which users and operators know the failure hook.
pub(crate) const HOOK: &str = "on_failure";

/// An action counts as retrying once it has failed twice over this time, so that one passing failure
/// raises no alert.
const RETRYING_AFTER: Duration = Duration::from_secs(30);
/// One failure is enough if it asks for this long a delay. Ordinary rate limits ask for less.
pub(super) const LONG_DELAY: Duration = Duration::from_mins(5);

/// The progress of one step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StepEntry {
    /// Empty for the failure hook. No step can have that name.
    pub(crate) name: String,
    pub(crate) stage: Stage,
    /// The step's output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) made: Option<NestedJson>,
    #[serde(default, skip_serializing_if = "AttemptLog::is_empty")]
    pub(crate) action: AttemptLog,
    /// The attempts at the compensation or in-doubt handler.
    #[serde(default, skip_serializing_if = "AttemptLog::is_empty")]
    pub(crate) undo: AttemptLog,
    /// The operator's note on a manual resolution.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) note: Option<String>,
    /// Set from the start, for a step that waits for a condition. Its stage stays `Pending`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) wait: Option<Wait>,
    /// Saved before an attempt starts, so that a release with another kind of step by this name can
    /// cancel it. `None` if 0.1.3 wrote the journal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) effect: Option<Effect>,
}

/// The progress of a step that waits for a condition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Wait {
    /// When it times out. The first check that finds nothing sets it, so nothing extends it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<i64>,
    /// Makes each notification change the stored text. A task whose check began earlier would
    /// otherwise be given the next claim, as the row would look untouched.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) notified: u32,
    /// Whether the last check found nothing, so that the step's output is its default.
    #[serde(skip_serializing_if = "is_false")]
    pub(crate) timed_out: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Stage {
    /// Not started, running or waiting for a retry.
    Pending,
    /// Its message is sent, and the reply is awaited.
    Waiting,
    Done,
    Failed,
    /// Compensated.
    Undone,
    /// Its compensation failed, or it is in doubt and has no in-doubt handler.
    Unresolved,
    /// Resolved manually.
    Resolved,
}

/// The attempts at a step or at its compensation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AttemptLog {
    /// Attempts started, including the one in progress.
    pub(crate) begun: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) failed: u32,
    /// Attempts that ended in a crash or an expired lease.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) crashed: u32,
    /// Whether the last attempt is in progress.
    #[serde(skip_serializing_if = "is_false")]
    pub(crate) under_way: bool,
    /// Whether a failed attempt may have taken effect.
    #[serde(skip_serializing_if = "is_false")]
    pub(crate) in_doubt: bool,
    /// Whether the last failure rules out a retry.
    #[serde(skip_serializing_if = "is_false")]
    pub(crate) fatal: bool,
    /// Whether the last failure asked for at least [`LONG_DELAY`].
    #[serde(skip_serializing_if = "is_false")]
    pub(crate) long_delay: bool,
    /// The reason for the last failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_at: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ended_at: Option<i64>,
}

/// How an attempt at a step takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Effect {
    /// It commits with the saga's progress, so an interrupted attempt has no effect.
    Fenced,
    /// It calls another system. The call can outlast its lease by this many milliseconds.
    Call(u64),
}

impl Effect {
    /// How long the call can outlast its lease. `None` if the step makes no call.
    pub(crate) fn overrun(self) -> Option<Duration> {
        match self {
            Self::Fenced => None,
            Self::Call(millis) => Some(Duration::from_millis(millis)),
        }
    }
}

impl StepEntry {
    pub(crate) fn is_hook(&self) -> bool {
        self.name.is_empty()
    }

    /// The name that users and operators know.
    pub(crate) fn label(&self) -> &str {
        if self.is_hook() { HOOK } else { &self.name }
    }

    /// Whether the journal records the step as a call to another system.
    pub(crate) fn is_call(&self) -> bool {
        matches!(self.effect, Some(Effect::Call(_)))
    }

    /// Whether its wait has begun, and its check is not being retried after an error.
    pub(crate) fn awaits_condition(&self) -> bool {
        let has_begun = |wait: &Wait| wait.until.is_some() && !wait.timed_out;
        self.stage == Stage::Pending
            && self.action.failed == 0
            && self.wait.as_ref().is_some_and(has_begun)
    }

    pub(crate) fn set_compensated(&mut self, now: SystemTime) {
        self.stage = Stage::Undone;
        self.undo.end(now);
    }

    /// Whether the step may still have an effect after its saga has failed and finished.
    pub(crate) fn needs_resolution(&self) -> bool {
        match self.stage {
            Stage::Unresolved => true,
            // In these two cases, the handler or compensation was removed from the saga.
            Stage::Failed => self.action.in_doubt,
            Stage::Done => self.undo.begun > 0,
            Stage::Pending | Stage::Waiting | Stage::Undone | Stage::Resolved => false,
        }
    }
}

impl AttemptLog {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn end(&mut self, now: SystemTime) {
        self.under_way = false;
        self.ended_at = Some(micros(now));
    }

    /// The reason for the last failure.
    pub(crate) fn reason(&self) -> &str {
        self.reason.as_deref().unwrap_or("no reason given")
    }

    pub(crate) fn is_retrying(&self) -> bool {
        let last_end = self.ended_at.and_then(from_micros);
        let keeps_failing =
            self.failed >= 2 && last_end.is_some_and(|end| self.age(end) >= RETRYING_AFTER);
        keeps_failing || self.long_delay
    }

    /// The time since the first attempt started.
    pub(crate) fn age(&self, now: SystemTime) -> Duration {
        let since = self.first_at.and_then(from_micros);
        since.and_then(|since| now.duration_since(since).ok()).unwrap_or_default()
    }
}

pub(crate) fn micros(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

pub(crate) fn from_micros(micros: i64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_micros(u64::try_from(micros).ok()?))
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

pub(crate) fn is_false(value: &bool) -> bool {
    !value
}
