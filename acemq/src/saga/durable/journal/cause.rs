//! The typed cause of a failure or halt.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::entry::AttemptLog;

/// The reason of an abandoned instance's current step.
pub(crate) const ABANDONED: &str = "the instance was abandoned";

/// Why an instance of a durable saga has failed or halted. It serializes as its
/// [`as_str`](Self::as_str).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FailureCause {
    /// An operator [abandoned](crate::saga::SagaInstances::abandon) it. The failure hook does not run.
    Abandoned,
    /// The application or an operator [cancelled](crate::saga::DurableSaga::cancel) it, or an operator
    /// [ruled out](crate::saga::SagaInstances::rule_out_pivot) its pivot.
    Cancelled,
    /// The saga's [deadline](crate::saga::DurableSagaBuilder::deadline) has passed.
    Deadline,
    /// A step ran out of attempts or [crashes](crate::saga::DurableSagaBuilder::max_crashes), or its output
    /// cannot be stored.
    Failed,
    /// A step returned a [fatal](crate::fatal) error, or its reply was a refusal.
    Refused,
    /// A step waited in vain for its condition or reply.
    TimedOut,
}

impl FailureCause {
    pub(crate) const ALL: [Self; 6] = [
        Self::Abandoned,
        Self::Cancelled,
        Self::Deadline,
        Self::Failed,
        Self::Refused,
        Self::TimedOut,
    ];

    /// The stored form: `abandoned`, `cancelled`, `deadline`, `failed`, `refused` or `timed_out`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Abandoned => "abandoned",
            Self::Cancelled => "cancelled",
            Self::Deadline => "deadline",
            Self::Failed => "failed",
            Self::Refused => "refused",
            Self::TimedOut => "timed_out",
        }
    }

    /// The cause in a journal that a release up to 0.1.3 wrote. Those stored only these sentences.
    pub(crate) fn infer(log: &AttemptLog) -> Self {
        const SENTENCES: [(&str, FailureCause); 9] = [
            (ABANDONED, FailureCause::Abandoned),
            ("cancelled: ", FailureCause::Cancelled),
            ("the saga exceeded its deadline", FailureCause::Deadline),
            ("no reply arrived before the saga's deadline", FailureCause::Deadline),
            ("no reply arrived within", FailureCause::TimedOut),
            ("the wait timed out", FailureCause::TimedOut),
            ("the step succeeded but its output cannot be stored", FailureCause::Failed),
            ("the step's output cannot be stored", FailureCause::Failed),
            ("what it made cannot be kept", FailureCause::Failed),
        ];
        let reason = log.reason();
        match SENTENCES.iter().find(|(start, _)| reason.starts_with(start)) {
            Some((_, cause)) => *cause,
            None if log.fatal && !reason.contains("`max_crashes` is") => Self::Refused,
            None => Self::Failed,
        }
    }
}

/// Formats the cause as its [`as_str`](Self::as_str).
impl fmt::Display for FailureCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
