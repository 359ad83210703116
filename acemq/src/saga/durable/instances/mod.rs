//! Listing instances and resolving them manually.
//!
//! These calls need only the store, and not the saga's steps, so the CLI makes them too. They read an
//! instance's journal, and change it by optimistic locking while no process holds its lease.

pub(super) mod filter;
pub(super) mod instance;

use std::{fmt, time::Duration};

use self::{filter::SagaFilter, instance::SagaInstance};
use super::{
    engine::{endings, signal::Signal},
    journal::{
        Journal, cancellation,
        entry::{AttemptLog, Stage},
    },
    store::{SagaNext, SagaStore, SagaWrite, StoredSaga, key, status::SagaStatus},
};
use crate::{error::Result, runtime::store_call::bounded_as};

/// The number of tries at an update that loses to concurrent changes.
const MAX_UPDATE_TRIES: usize = 5;

/// Lists, resumes, cancels and resolves a saga's stored instances. It needs only the saga's name, so admin
/// tools can use it without the step definitions. Also returned by
/// [`DurableSaga::instances`](super::DurableSaga::instances).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::saga::{MemorySagaStore, SagaFilter, SagaInstances, SagaStatus};
///
/// let store = MemorySagaStore::new();
/// let bookings = SagaInstances::of("booking", &store);
/// let stuck = SagaFilter::new().status(SagaStatus::Unresolved).limit(20);
/// for booking in bookings.list(&stuck).await? {
///     for step in booking.unresolved() {
///         println!("{}: {} ({:?})", booking.id, step.name, step.compensation.failure);
///     }
/// }
/// # Ok(()) }
/// ```
pub struct SagaInstances<'s, S> {
    store: &'s S,
    saga: String,
    signal: Option<&'s Signal>,
}

/// The outcome of a manual change through [`SagaInstances`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "check whether the change was applied"]
#[non_exhaustive]
pub enum SagaResolution {
    /// The change was applied.
    Done,
    /// The instance is still active. Retry after it, or its current attempt, finishes.
    GoesOn,
    /// The instance or step does not exist.
    NotFound,
    /// The step is not unresolved, or it has no failed compensation to retry because it is in doubt
    /// without an in-doubt handler. Also returned for abandoning a finished instance, for
    /// cancelling one that has completed, failed or passed its pivot, and for resuming one that is not
    /// halted, retrying or waiting for a condition.
    NotUnresolved,
}

impl<'s, S: SagaStore> SagaInstances<'s, S> {
    /// Accesses the instances of the named saga.
    #[must_use]
    pub fn of(saga: impl Into<String>, store: &'s S) -> Self {
        Self { store, saga: saga.into(), signal: None }
    }

    pub(crate) fn with_signal(saga: &str, store: &'s S, signal: &'s Signal) -> Self {
        Self { signal: Some(signal), ..Self::of(saga, store) }
    }

    /// Finds an instance by id.
    ///
    /// # Errors
    /// A store error, or an invalid id as in [`DurableSaga::run`](super::DurableSaga::run).
    pub async fn find(&self, id: &str) -> Result<Option<SagaInstance>> {
        let key = key::of(&self.saga, id)?;
        Ok(bounded_as("load a saga", || self.store.find(&key))
            .await?
            .map(SagaInstance::from_stored))
    }

    /// Lists matching instances, least recently updated first.
    ///
    /// # Errors
    /// A store error. Unreadable state is reported in [`SagaInstance::fault`] instead.
    pub async fn list(&self, filter: &SagaFilter) -> Result<Vec<SagaInstance>> {
        let mut found = Vec::new();
        for (query, mark) in filter.queries(&self.saga) {
            let list = || async {
                match mark {
                    Some(mark) => self.store.list_with_prefix(&query, mark.prefix()).await,
                    None => self.store.list(&query).await,
                }
            };
            found.extend(bounded_as("list sagas", list).await?);
        }
        found.sort_by(|a, b| (a.updated_at, &a.key).cmp(&(b.updated_at, &b.key)));
        found.truncate(filter.limit);
        Ok(found.into_iter().map(SagaInstance::from_stored).collect())
    }

    /// Marks a step as manually resolved and stores `note` with it. Call it after undoing the step
    /// or verifying that it had no effect. Resolving the last such step makes the instance
    /// [`Compensated`](SagaStatus::Compensated).
    ///
    /// Has no effect while the instance is active.
    ///
    /// # Errors
    /// The errors of [`find`](Self::find), or unreadable state.
    pub async fn resolve(&self, id: &str, step: &str, note: &str) -> Result<SagaResolution> {
        self.update_unresolved(id, step, |journal, index| {
            let entry = &mut journal.steps[index];
            entry.stage = Stage::Resolved;
            entry.note = Some(note.to_owned());
            Some(journal.to_write(None, SagaNext::Never))
        })
        .await
    }

    /// Schedules an unresolved step's compensation to run again on a worker, with a fresh retry
    /// budget.
    ///
    /// # Errors
    /// The errors of [`find`](Self::find), or unreadable state.
    pub async fn retry_compensation(&self, id: &str, step: &str) -> Result<SagaResolution> {
        let reschedule = |journal: &mut Journal, index: usize| {
            let entry = &mut journal.steps[index];
            if entry.undo.begun == 0 {
                return None;
            }
            entry.stage = if entry.made.is_some() { Stage::Done } else { Stage::Failed };
            let AttemptLog { begun, reason, .. } = std::mem::take(&mut entry.undo);
            entry.undo = AttemptLog { begun, reason, ..AttemptLog::default() };
            let now = SagaNext::After(Duration::ZERO);
            Some(SagaWrite::new(SagaStatus::Compensating, journal.to_json(), now))
        };
        self.update_unresolved(id, step, reschedule).await
    }

    /// Resumes a [halted](SagaInstance::is_halted) instance, ends the delay of a
    /// [retrying](SagaInstance::retrying) one, or makes a
    /// [waiting step](super::DurableStepBuilder::wait_until) check its condition again, as after a
    /// forgotten [`notify`](super::DurableSaga::notify).
    ///
    /// The step or compensation runs again now, with a fresh retry budget. A message step sends its
    /// command again, under a new id, so first make sure that the earlier one cannot take effect.
    /// A wait that has timed out checks once, and halts again if it finds nothing.
    ///
    /// Returns [`GoesOn`](SagaResolution::GoesOn) while a process holds the instance, and
    /// [`NotUnresolved`](SagaResolution::NotUnresolved) if there is nothing to resume.
    ///
    /// # Errors
    /// The errors of [`find`](Self::find), or unreadable state.
    pub async fn resume(&self, id: &str) -> Result<SagaResolution> {
        self.update(id, None, |stored, mut journal| {
            if let Some(action) = journal.retrying().filter(|_| !stored.status.is_over()) {
                // Only a worker can tell whether an interrupted attempt leaves its step in doubt.
                if stored.is_held || stored.claims > 0 || journal.attempts(action).under_way {
                    return Err(SagaResolution::GoesOn);
                }
                journal.reset_retries(action, stored.read_at);
                return Ok(journal.hand_over(Duration::ZERO));
            }
            let step = journal.current_step().ok_or(SagaResolution::NotUnresolved)?;
            if stored.is_held {
                return Err(SagaResolution::GoesOn);
            }
            if journal.halted {
                journal.resume(step, stored.read_at);
            } else if journal.steps[step].awaits_condition() {
                journal.check_again(step, stored.read_at);
            } else {
                return Err(SagaResolution::NotUnresolved);
            }
            Ok(journal.hand_over(Duration::ZERO))
        })
        .await
    }

    /// Declares that the [pivot](super::DurableStepBuilder::pivot) at which an instance has halted did
    /// not happen, and cannot happen any more. The instance then fails as if it was cancelled with the
    /// reason `note`, and a worker compensates it. Ask the other system first: this cannot be reverted.
    ///
    /// Returns [`NotUnresolved`](SagaResolution::NotUnresolved) unless the instance has halted at its
    /// pivot. A pivot that is still retrying can take effect at any moment. To make it halt, deploy a
    /// [fatal](crate::fatal) error or a [`retry`](super::DurableStepBuilder::retry) limit.
    ///
    /// # Errors
    /// The errors of [`find`](Self::find), or unreadable state.
    pub async fn rule_out_pivot(&self, id: &str, note: &str) -> Result<SagaResolution> {
        self.update(id, None, |stored, mut journal| {
            let halted_at = journal.current_step().filter(|_| journal.halted);
            let pivot = halted_at.filter(|&step| journal.pivot == Some(step));
            let pivot = pivot.ok_or(SagaResolution::NotUnresolved)?;
            let entry = &mut journal.steps[pivot];
            entry.action.in_doubt = false;
            entry.note = Some(note.to_owned());
            Ok(cancellation::fail(stored, journal, pivot, None, note))
        })
        .await
    }

    /// Cancels an instance between two attempts: one that waits, is due or is in a retry delay. A
    /// worker then compensates it. In your own service, use
    /// [`DurableSaga::cancel`](super::DurableSaga::cancel), which also interrupts a running step.
    ///
    /// Returns [`GoesOn`](SagaResolution::GoesOn) while an attempt is running or was interrupted, and
    /// while the [pivot](super::DurableStepBuilder::pivot) is in doubt. Returns
    /// [`NotUnresolved`](SagaResolution::NotUnresolved) if the instance has completed, failed or passed
    /// its pivot.
    ///
    /// # Errors
    /// The errors of [`find`](Self::find), or unreadable state.
    pub async fn cancel(&self, id: &str, reason: &str) -> Result<SagaResolution> {
        let cancel = |stored: &StoredSaga, journal: Journal| {
            if stored.status.is_over()
                || journal.current_step().is_none()
                || journal.is_past_pivot()
            {
                return Err(SagaResolution::NotUnresolved);
            }
            let step =
                cancellation::step_at_rest(stored, &journal).ok_or(SagaResolution::GoesOn)?;
            Ok(cancellation::fail(stored, journal, step, None, reason))
        };
        self.update(id, None, cancel).await
    }

    /// Ends an unfinished instance without running anything, for example because no worker has its
    /// list of steps any more. Undo its steps yourself first, including the current one. They are
    /// marked as resolved with `note`, and the instance becomes
    /// [`Compensated`](SagaStatus::Compensated) and [abandoned](SagaInstance::is_abandoned). Its
    /// failure hook is skipped too. To have the steps undone, [`cancel`](Self::cancel) it instead.
    ///
    /// **If its [pivot](super::DurableStepBuilder::pivot) has happened, undo nothing**, and do not do
    /// the hook's work. Do the remaining steps yourself instead.
    ///
    /// The result of `run` for an abandoned instance lists no step as compensated.
    ///
    /// Returns [`GoesOn`](SagaResolution::GoesOn) while a process holds the instance or a cancelled
    /// call may still be running, and [`NotUnresolved`](SagaResolution::NotUnresolved) if it has finished.
    ///
    /// # Errors
    /// The errors of [`find`](Self::find), or unreadable state.
    pub async fn abandon(&self, id: &str, note: &str) -> Result<SagaResolution> {
        self.update(id, None, |stored, mut journal| {
            if stored.status.is_over() {
                return Err(SagaResolution::NotUnresolved);
            }
            if stored.is_held || cancellation::awaits_call(stored, &journal) {
                return Err(SagaResolution::GoesOn);
            }
            journal.abandon(note);
            Ok(journal.to_write(None, SagaNext::Never))
        })
        .await
    }

    /// Applies `change` to a step that needs resolution, in an instance that has finished.
    async fn update_unresolved(
        &self,
        id: &str,
        step: &str,
        change: impl Fn(&mut Journal, usize) -> Option<SagaWrite>,
    ) -> Result<SagaResolution> {
        self.update(id, Some(step), |stored, mut journal| {
            let index = journal.index_of(step).ok_or(SagaResolution::NotFound)?;
            if stored.is_held || !stored.status.is_over() {
                return Err(SagaResolution::GoesOn);
            }
            let is_unresolved = stored.status == SagaStatus::Unresolved;
            if !is_unresolved || !journal.steps[index].needs_resolution() {
                return Err(SagaResolution::NotUnresolved);
            }
            change(&mut journal, index).ok_or(SagaResolution::NotUnresolved)
        })
        .await
    }

    /// Applies the write that `decide` returns, with optimistic locking.
    async fn update(
        &self,
        id: &str,
        step: Option<&str>,
        decide: impl Fn(&StoredSaga, Journal) -> Result<SagaWrite, SagaResolution>,
    ) -> Result<SagaResolution> {
        let key = key::of(&self.saga, id)?;
        for _ in 0..MAX_UPDATE_TRIES {
            let Some(stored) = bounded_as("load a saga", || self.store.find(&key)).await? else {
                return Ok(SagaResolution::NotFound);
            };
            let write = match decide(&stored, Journal::of(&stored)?) {
                Ok(write) => write,
                Err(refusal) => return Ok(refusal),
            };
            if bounded_as("resolve a saga", || self.store.change(&stored, &write)).await? {
                tracing::info!(saga = %self.saga, id, step, "saga updated manually");
                endings::count_change(&stored, &write);
                if let Some(signal) = self.signal {
                    signal.wake();
                }
                return Ok(SagaResolution::Done);
            }
        }
        // An instance that keeps changing is still active.
        Ok(SagaResolution::GoesOn)
    }
}

impl<S> fmt::Debug for SagaInstances<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SagaInstances").field("saga", &self.saga).finish_non_exhaustive()
    }
}
