//! The final failure of a step or compensation.

use std::{fmt, sync::Arc};

use crate::error::HandlerError;

/// The failure of a step or compensation. Returned by [`SagaResult::failure`] and
/// [`SagaResult::unresolved`].
///
/// The message names the step, and the [`source`](std::error::Error::source) is the step's error.
///
/// [`SagaResult::failure`]: super::SagaResult::failure
/// [`SagaResult::unresolved`]: super::SagaResult::unresolved
pub struct StepFailure {
    step: Arc<str>,
    phase: StepPhase,
    attempts: u32,
    in_doubt: bool,
    error: HandlerError,
}

/// Whether a step is being run or compensated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepPhase {
    Action,
    Compensation,
}

impl StepPhase {
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Action => "a step",
            Self::Compensation => "a compensation",
        }
    }
}

impl StepFailure {
    pub(super) fn new(
        step: Arc<str>,
        phase: StepPhase,
        attempts: u32,
        in_doubt: bool,
        error: HandlerError,
    ) -> Self {
        Self { step, phase, attempts, in_doubt, error }
    }

    /// The failure of a step that never started because the run was cancelled.
    pub(super) fn cancelled(step: Arc<str>) -> Self {
        let error = HandlerError::transient("the run was cancelled");
        Self::new(step, StepPhase::Action, 0, false, error)
    }

    /// The step's name.
    #[must_use]
    pub fn step(&self) -> &str {
        &self.step
    }

    /// The number of attempts.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// The last attempt's error, panic or timeout, with its causes, on one line.
    #[must_use]
    pub fn reason(&self) -> String {
        self.error.to_string()
    }

    /// Whether the step may have taken effect because an attempt timed out, panicked or returned an
    /// error [in doubt](crate::in_doubt). In an external or in-process step, that is every error but a
    /// [`fatal`](crate::fatal) one.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.in_doubt
    }

    /// Whether the error was a [`fatal`](crate::fatal).
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        self.error.is_fatal()
    }

    /// Converts to a consumer handler error, preserving [`is_fatal`](Self::is_fatal), so that the
    /// step decides whether the message is retried or dead-lettered.
    ///
    /// It also preserves [`is_in_doubt`](Self::is_in_doubt), for a saga inside another's step.
    pub fn into_handler_error(self) -> HandlerError {
        let in_doubt = self.in_doubt;
        let mut error =
            if self.is_fatal() { HandlerError::fatal(self) } else { HandlerError::transient(self) };
        error.in_doubt = in_doubt;
        error
    }
}

impl fmt::Display for StepFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match self.phase {
            StepPhase::Action => "the step",
            StepPhase::Compensation => "the compensation of",
        };
        let noun = if self.attempts == 1 { "attempt" } else { "attempts" };
        write!(f, "{subject} \"{}\" failed after {} {noun}", self.step, self.attempts)
    }
}

impl fmt::Debug for StepFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepFailure")
            .field("step", &self.step)
            .field("part", &self.phase)
            .field("attempts", &self.attempts)
            .field("in_doubt", &self.in_doubt)
            .field("error", &self.error)
            .finish()
    }
}

impl std::error::Error for StepFailure {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.error.cause())
    }
}
