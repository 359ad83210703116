//! Reports an instance that can neither continue nor be undone.

use super::{Journal, cause::FailureCause};
use crate::error::{Error, ErrorKind};

/// It names no single cure, because `resume` can send a command twice.
const ADVICE: &str = "nothing is undone from the pivot on. `acemq saga show` lists the ways out";

/// The step at which an instance has halted.
pub(crate) struct Halt<'j> {
    step: &'j str,
    cause: FailureCause,
    reason: &'j str,
}

impl<'j> Halt<'j> {
    /// `None` unless the instance has halted.
    pub(crate) fn of(journal: &'j Journal) -> Option<Self> {
        let entry = &journal.steps[journal.current_step().filter(|_| journal.halted)?];
        let cause = journal.cause().unwrap_or(FailureCause::Failed);
        Some(Self { step: &entry.name, cause, reason: entry.action.reason() })
    }

    pub(crate) fn log(&self, key: &str) {
        let Self { step, cause, reason } = self;
        tracing::error!(
            key, step, %cause, reason,
            "saga halted; {ADVICE}"
        );
    }

    pub(crate) fn to_error(&self, key: &str) -> Error {
        let Self { step, reason, .. } = self;
        let text = format!(
            "cannot finish saga {key}: it has halted at the step \"{step}\": {reason}; {ADVICE}"
        );
        Error::new(ErrorKind::Halted, text)
    }
}
