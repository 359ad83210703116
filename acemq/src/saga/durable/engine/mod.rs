//! The state that the handles and workers of one durable saga share. Nothing here does I/O.
//!
//! Its submodules run one instance. `lease` holds and renews the claim, and `runner` loops over the steps.
//! Each `attempt` ends in a `transition`, which is the next journal and the one write that stores it.

mod attempt;
pub(super) mod claims;
pub(super) mod endings;
pub(super) mod lease;
pub(super) mod result;
pub(super) mod retry_budget;
pub(super) mod runner;
pub(super) mod signal;
pub(super) mod stopping;
pub(super) mod store_waits;
pub(super) mod stranded;
mod transactional_attempt;
mod transition;

use std::{sync::Arc, time::Duration};

use self::{
    claims::Claims, signal::Signal, stopping::ActiveRuns, store_waits::StoreWaits,
    stranded::Unreadable,
};
use super::{
    journal::{Journal, journal_json::unreadable_state},
    steps::definition::Definition,
    store::{StoredSaga, key},
};
use crate::{
    error::{Error, ErrorKind, Result},
    runtime::RecentFault,
    transport::MemoryBroker,
    util::sync::Mutex,
};

/// Longer than a postponed instance waits. Another process may be the one that resumes it.
const POSTPONEMENT_REPORTED_FOR: Duration = Duration::from_secs(90);

pub(crate) struct Engine<S> {
    pub(crate) saga: Arc<str>,
    /// The definition of new instances.
    pub(crate) newest: Arc<Definition<S>>,
    /// The definitions of instances that began in earlier releases.
    earlier: Vec<Arc<Definition<S>>>,
    pub(crate) store: S,
    pub(crate) signal: Signal,
    pub(crate) claims: Arc<Claims>,
    pub(crate) store_waits: StoreWaits,
    /// Raised when an instance is released because the store does not take its writes.
    pub(crate) postponed: Arc<RecentFault>,
    pub(crate) unreadable: Arc<Unreadable>,
    pub(crate) active_runs: ActiveRuns,
    /// The broker that may inject reruns in a test.
    pub(crate) faults: Mutex<Option<MemoryBroker>>,
}

impl<S> Engine<S> {
    pub(crate) fn new(
        saga: String,
        store: S,
        newest: Definition<S>,
        earlier: Vec<Arc<Definition<S>>>,
    ) -> Self {
        Self {
            saga: saga.into(),
            newest: Arc::new(newest),
            earlier,
            store,
            signal: Signal::new(),
            claims: Arc::default(),
            store_waits: StoreWaits::default(),
            postponed: Arc::new(RecentFault::lasting(POSTPONEMENT_REPORTED_FOR)),
            unreadable: Arc::default(),
            active_runs: ActiveRuns::default(),
            faults: Mutex::default(),
        }
    }

    /// Every definition, starting with the newest.
    pub(crate) fn definitions(&self) -> impl Iterator<Item = &Arc<Definition<S>>> {
        std::iter::once(&self.newest).chain(&self.earlier)
    }

    /// The definition that an instance began with, if this process has it.
    pub(crate) fn definition_of(&self, stored: &StoredSaga) -> Option<&Definition<S>> {
        let found = self.definitions().find(|definition| definition.fingerprint == stored.steps);
        found.map(Arc::as_ref).filter(|_| stored.saga == *self.saga)
    }

    /// Like [`definition_of`](Self::definition_of). The error is transient, because during a rolling
    /// deploy another replica has the definition.
    pub(crate) fn require_definition(&self, stored: &StoredSaga) -> Result<&Definition<S>> {
        let unknown =
            || Error::new(ErrorKind::Conflict, self.describe_mismatch(stored)).transient();
        self.definition_of(stored).ok_or_else(unknown)
    }

    /// Parses an instance's journal. If this process has its definition, checks that it lists those
    /// steps.
    pub(crate) fn read_journal(&self, stored: &StoredSaga) -> Result<Journal> {
        let journal = Journal::of(stored)?;
        let Some(definition) = self.definition_of(stored) else { return Ok(journal) };
        let names = definition.steps.iter().map(|step| step.outline().name);
        if !names.eq(journal.steps.iter().map(|entry| &*entry.name)) {
            return Err(unreadable_state(stored, "the steps do not match the stored fingerprint"));
        }
        Ok(journal)
    }

    /// The message for an instance that was started with a list of steps that this process lacks.
    pub(crate) fn describe_mismatch(&self, stored: &StoredSaga) -> String {
        let stored_steps = Journal::of(stored)
            .map_or_else(|_| "unreadable".to_owned(), |journal| describe_steps(&journal));
        format!(
            "cannot resume instance {:?} of saga \"{}\": it was started with the steps \
             [{stored_steps}], but this process has [{}]; it is left unchanged for a replica that \
             has its steps. If they are an earlier release's, register them with `with_earlier`",
            key::id_or_key(&self.saga, &stored.key),
            self.saga,
            describe_steps(&self.newest.new_journal(String::new()))
        )
    }
}

/// Lists the steps with everything that their fingerprint depends on.
fn describe_steps(journal: &Journal) -> String {
    let described = journal.steps.iter().enumerate().map(|(index, entry)| match entry.wait {
        Some(_) => format!("{} (wait)", entry.label()),
        None if journal.pivot == Some(index) => format!("{} (pivot)", entry.label()),
        None => entry.label().to_owned(),
    });
    described.collect::<Vec<_>>().join(", ")
}
