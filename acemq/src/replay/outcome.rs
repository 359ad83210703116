//! Replay progress and outcomes.

use std::{fmt, sync::Arc};

use crate::error::{Error, Result};

/// A snapshot from [`Replay::progress`](super::Replay::progress).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayProgress {
    /// Messages ready at the start, which is the most that the replay reads.
    pub total: u64,
    /// Messages replayed or discarded.
    pub moved: u64,
    /// Messages skipped by the filter.
    pub skipped: u64,
}

/// Why a replay ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ReplayReason {
    /// It was cancelled, or its client closed.
    Cancelled,
    /// The deadline passed.
    Deadline,
    /// All messages that were ready at the start were read. On a queue other than a `.dlq` or
    /// `.parked`, other consumers may have taken some: see
    /// [`require_complete`](super::ReplayBuilder::require_complete).
    Drained,
    /// An error occurred; see [`ReplayOutcome::error`].
    Failed,
    /// The message limit was reached.
    Limit,
}

impl ReplayReason {
    /// The name shared by the AceMQ libraries: `cancelled`, `deadline`, `drained`, `failed` or
    /// `limit`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cancelled => "cancelled",
            Self::Deadline => "deadline",
            Self::Drained => "drained",
            Self::Failed => "failed",
            Self::Limit => "limit",
        }
    }
}

impl fmt::Display for ReplayReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The result of a replay. Displays as `moved 500, skipped 31 (limit)`.
#[derive(Clone, Debug)]
#[must_use = "the outcome may report a failure"]
#[non_exhaustive]
pub struct ReplayOutcome {
    /// Messages replayed or discarded, or that a dry run selected.
    pub moved: u64,
    /// Messages skipped by the filter.
    pub skipped: u64,
    /// Why it ended.
    pub reason: ReplayReason,
    pub(super) error: Option<Arc<Error>>,
}

impl ReplayOutcome {
    /// The error, if the reason is [`ReplayReason::Failed`].
    #[must_use]
    pub fn error(&self) -> Option<&Error> {
        self.error.as_deref()
    }

    /// Converts a failed outcome into `Err`.
    ///
    /// # Errors
    /// The outcome's [`error`](Self::error).
    pub fn into_result(self) -> Result<Self, Arc<Error>> {
        match self.error {
            Some(error) => Err(error),
            None => Ok(self),
        }
    }
}

impl fmt::Display for ReplayOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "moved {}, skipped {} ({})", self.moved, self.skipped, self.reason)
    }
}
