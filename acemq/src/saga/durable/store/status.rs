//! The status of a durable saga instance.

use std::fmt;

/// The status of a durable saga instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SagaStatus {
    /// A step failed, the deadline passed or the instance was cancelled, and compensations are running.
    Compensating,
    /// The saga failed or was cancelled, and its steps were compensated or resolved manually.
    Compensated,
    /// All steps succeeded.
    Completed,
    /// A step is running, ready to run, waiting for a retry or [halted](crate::saga::SagaInstance::is_halted).
    Running,
    /// The saga needs manual resolution: a compensation failed, or a step is in doubt and has no
    /// in-doubt handler.
    Unresolved,
    /// A step is waiting for its condition, or for the reply to its message.
    Waiting,
}

impl SagaStatus {
    /// Every status.
    pub const ALL: [Self; 6] = [
        Self::Running,
        Self::Waiting,
        Self::Compensating,
        Self::Completed,
        Self::Compensated,
        Self::Unresolved,
    ];

    /// The stored form: `RUNNING`, `WAITING`, `COMPENSATING`, `COMPLETED`, `COMPENSATED` or
    /// `UNRESOLVED`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Compensated => "COMPENSATED",
            Self::Compensating => "COMPENSATING",
            Self::Completed => "COMPLETED",
            Self::Running => "RUNNING",
            Self::Unresolved => "UNRESOLVED",
            Self::Waiting => "WAITING",
        }
    }

    /// Parses the stored form.
    #[must_use]
    pub fn from_stored(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.as_str() == text)
    }

    /// Whether the status is terminal: completed, compensated or unresolved.
    #[must_use]
    #[doc(alias = "is_terminal")]
    pub fn is_over(self) -> bool {
        match self {
            Self::Compensated | Self::Completed | Self::Unresolved => true,
            Self::Compensating | Self::Running | Self::Waiting => false,
        }
    }
}

/// Formats the status in lower case, such as `waiting`.
impl fmt::Display for SagaStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.as_str().to_ascii_lowercase())
    }
}
