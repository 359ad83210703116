//! The result of a saga run.

use std::{fmt, sync::Arc};

use super::failure::StepFailure;

/// The outcome of [`Saga::run`](super::Saga::run).
///
/// Alert on [`needs_attention`](Self::needs_attention).
#[must_use = "the saga may have failed"]
pub struct SagaResult<T> {
    pub(super) saga: Arc<str>,
    pub(super) output: Result<T, StepFailure>,
    pub(super) completed: Vec<String>,
    pub(super) compensated: Vec<String>,
    pub(super) unresolved: Vec<StepFailure>,
}

impl<T> SagaResult<T> {
    /// The saga's name.
    #[must_use]
    pub fn saga(&self) -> &str {
        &self.saga
    }

    /// Whether all its steps have succeeded.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.output.is_ok()
    }

    /// The last step's output, if the saga completed.
    #[must_use]
    pub fn output(&self) -> Option<&T> {
        self.output.as_ref().ok()
    }

    /// The step that failed.
    #[must_use]
    pub fn failed_at(&self) -> Option<&str> {
        self.failure().map(StepFailure::step)
    }

    /// The step that failed, and why.
    #[must_use]
    pub fn failure(&self) -> Option<&StepFailure> {
        self.output.as_ref().err()
    }

    /// The steps that succeeded, in execution order.
    #[must_use]
    pub fn completed(&self) -> &[String] {
        &self.completed
    }

    /// The steps whose compensation succeeded, last step first. Excludes steps without a
    /// compensation.
    #[must_use]
    pub fn compensated(&self) -> &[String] {
        &self.compensated
    }

    /// The failed compensations, in execution order. Their steps must be undone manually.
    #[must_use]
    pub fn unresolved(&self) -> &[StepFailure] {
        &self.unresolved
    }

    /// Whether a failed saga may have left effects behind: a compensation failed, or the failed
    /// step is [in doubt](StepFailure::is_in_doubt) and no
    /// [`when_in_doubt`](super::SagaStepBuilder::when_in_doubt) handler undid it.
    #[must_use]
    pub fn needs_attention(&self) -> bool {
        let is_still_in_doubt = self.failure().is_some_and(|failure| {
            failure.is_in_doubt() && !self.compensated.iter().any(|step| step == failure.step())
        });
        !self.unresolved().is_empty() || is_still_in_doubt
    }

    /// Converts to the last step's output. This discards the compensation results, so check
    /// [`needs_attention`](Self::needs_attention) first.
    ///
    /// # Errors
    /// The [`failure`](Self::failure), if a step failed.
    pub fn into_result(self) -> Result<T, StepFailure> {
        self.output
    }
}

/// `saga "place-order" failed at "book-courier": none is free; compensated: reserve-stock,
/// take-payment; unresolved: none`.
impl<T> fmt::Display for SagaResult<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "saga \"{}\" ", self.saga)?;
        let Err(failure) = &self.output else { return f.write_str("is complete") };
        write!(f, "failed at \"{}\": {}", failure.step(), failure.reason())?;
        if failure.is_in_doubt() {
            f.write_str(" (it may have taken effect)")?;
        }
        write_list(f, "; compensated: ", &self.compensated)?;
        let describe = |failure: &StepFailure| format!("{} ({})", failure.step(), failure.reason());
        write_list(f, "; unresolved: ", self.unresolved.iter().map(describe))
    }
}

fn write_list(
    f: &mut fmt::Formatter<'_>,
    label: &str,
    steps: impl IntoIterator<Item = impl fmt::Display>,
) -> fmt::Result {
    f.write_str(label)?;
    let mut steps = steps.into_iter();
    let Some(first) = steps.next() else { return f.write_str("none") };
    write!(f, "{first}")?;
    steps.try_for_each(|step| write!(f, ", {step}"))
}

impl<T> fmt::Debug for SagaResult<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SagaResult")
            .field("saga", &self.saga)
            .field("completed", &self.completed)
            .field("failure", &self.failure())
            .field("compensated", &self.compensated)
            .field("unresolved", &self.unresolved)
            .finish_non_exhaustive()
    }
}
