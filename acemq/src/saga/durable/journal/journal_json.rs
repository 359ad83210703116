//! Reads and writes the stored text of a journal.

use serde::{Deserialize, Serialize};

use super::{
    Journal,
    entry::{Stage, StepEntry, is_false},
};
use crate::error::{Error, ErrorKind};
use crate::saga::durable::store::{StoredSaga, status::SagaStatus};

/// A condition that the first field of the stored text names, so that a store can find such instances
/// among healthy ones without parsing JSON. An instance has at most one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    Halted,
    Retrying,
    Stranded,
}

impl Mark {
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::Halted => r#"{"halted":"#,
            Self::Retrying => r#"{"retrying":"#,
            Self::Stranded => r#"{"stranded":"#,
        }
    }

    /// The statuses that such an instance can have.
    pub(crate) fn statuses(self) -> &'static [SagaStatus] {
        match self {
            Self::Halted => &[SagaStatus::Running],
            Self::Retrying => &[SagaStatus::Running, SagaStatus::Compensating],
            Self::Stranded => &[SagaStatus::Running, SagaStatus::Waiting, SagaStatus::Compensating],
        }
    }
}

/// No release reads `stranded` or `retrying` back into the journal, so any later write removes them.
#[derive(Serialize)]
struct Text<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    stranded: Option<&'a str>,
    #[serde(skip_serializing_if = "is_false")]
    retrying: bool,
    #[serde(flatten)]
    journal: &'a Journal,
    #[serde(flatten)]
    entries: Entries<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Entries<'a> {
    Steps(&'a [StepEntry]),
    /// The stored name of the steps of a saga with a pivot.
    StepsWithPivot(&'a [StepEntry]),
}

impl Journal {
    /// Parses the journal of a stored instance.
    pub(crate) fn of(stored: &StoredSaga) -> Result<Self, Error> {
        Self::parse(&stored.state).map_err(|cause| unreadable_state(stored, &cause))
    }

    /// Parses a journal and checks its consistency.
    pub(crate) fn parse(state: &str) -> Result<Self, String> {
        let journal: Self = serde_json::from_str(state).map_err(|cause| cause.to_string())?;
        let inconsistent = |cause: &str| Err(format!("inconsistent state: {cause}"));
        if journal.steps.is_empty() {
            return inconsistent("it has no steps");
        }
        if journal.failed.is_some_and(|failed| failed >= journal.steps.len()) {
            return inconsistent("the failed step does not exist");
        }
        if journal.pivot.is_some_and(|pivot| pivot >= journal.steps.len()) {
            return inconsistent("the pivot does not exist");
        }
        if journal.halted && journal.current_step().is_none() {
            return inconsistent("it has halted without a current step");
        }
        let completed = journal.failed.unwrap_or(journal.steps.len());
        let mut is_previous_done = true;
        for (index, entry) in journal.steps.iter().enumerate() {
            let is_done = entry.made.is_some();
            if entry.stage == Stage::Done && !is_done {
                return inconsistent("a completed step has no output");
            }
            if is_done && (!is_previous_done || index >= completed) {
                return inconsistent("a step completed out of order");
            }
            is_previous_done = is_done;
        }
        Ok(journal)
    }

    pub(crate) fn to_json(&self) -> String {
        self.to_text(None)
    }

    /// The text of a stranded instance, with the `reason` for operators.
    pub(crate) fn to_stranded_json(&self, reason: &str) -> String {
        self.to_text(Some(reason))
    }

    pub(crate) fn to_text(&self, stranded: Option<&str>) -> String {
        let entries = match self.pivot {
            Some(_) => Entries::StepsWithPivot(&self.steps),
            None => Entries::Steps(&self.steps),
        };
        let text = Text { stranded, retrying: self.retrying().is_some(), journal: self, entries };
        // Serializing strings, numbers and lists cannot fail.
        serde_json::to_string(&text).unwrap_or_default()
    }
}

/// The reason that [`Journal::to_stranded_json`] stored in `state`.
pub(crate) fn stranded_reason(state: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Marked {
        stranded: String,
    }
    serde_json::from_str(state).ok().map(|marked: Marked| marked.stranded)
}

pub(crate) fn unreadable_state(stored: &StoredSaga, cause: &str) -> Error {
    let text = format!(
        "cannot read the state of saga {}: {cause}; it is left unchanged, inspect its row in the \
         store",
        stored.key
    );
    Error::new(ErrorKind::Decode, text)
}
