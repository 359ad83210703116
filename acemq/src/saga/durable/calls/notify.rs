//! Wakes the step that waits for a condition.

use std::{collections::BTreeSet, time::Duration};

use super::{
    locked::{self, Decision},
    saga::DurableSaga,
};
use crate::error::{Error, ErrorKind, Result};
use crate::saga::durable::{
    engine::Engine,
    journal::Journal,
    store::{SagaStore, StoredSaga, key, transaction::JoinsTransaction},
};

/// The outcome of [`DurableSaga::notify`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the saga ignores an event that came too late"]
#[expect(clippy::exhaustive_enums, reason = "a caller should handle every outcome")]
pub enum NotifyOutcome {
    /// The step will check its condition after your commit, and before it can time out. The instance
    /// can still fail at another step, or be cancelled.
    InTime,
    /// The step's condition already held. The event is a duplicate, or a second one that nothing will
    /// act on, such as a second payment.
    AlreadyPassed,
    /// The wait has timed out, or the instance has failed or was cancelled. Nothing will act on the
    /// event: roll back, or undo its effect yourself.
    TooLate,
    /// No instance with this id has the step. If it may be about to begin, roll back and have the
    /// event sent again.
    NotFound,
}

impl<In, Out, S: SagaStore> DurableSaga<In, Out, S> {
    /// Makes a [waiting step](crate::saga::DurableStepBuilder::wait_until) check its condition. Call it in
    /// the transaction that writes what the condition reads. It may come before the wait begins, or
    /// more than once. It does not extend the wait or shorten a retry delay. It resumes an instance
    /// that has halted at this step.
    ///
    /// It wakes only the step that it names. A worker in another process notices at its next poll, within about
    /// a second.
    ///
    /// It is safe to repeat the transaction after a conflict, or after a commit with an unknown
    /// outcome.
    ///
    /// It locks the instance's row until the transaction ends. Call it after your own writes, records
    /// with an ordering key and timers, so that it cannot deadlock with a transactional step.
    ///
    /// # Errors
    /// - [`ErrorKind::Config`] if `step` is a waiting step of neither this saga nor the instance, and
    ///   the errors of an invalid id.
    /// - [`ErrorKind::Decode`] if the stored state is unreadable.
    /// - A store error, after which you must roll back. On PostgreSQL above `READ COMMITTED`, that
    ///   includes a serialization failure if a worker changed the instance during your transaction.
    ///
    /// # Cancellation
    /// If the future is dropped, roll back.
    pub async fn notify<T>(
        &self,
        transaction: &mut T,
        id: &str,
        step: &str,
    ) -> Result<NotifyOutcome>
    where
        S: JoinsTransaction<T>,
    {
        let engine = &*self.engine;
        let key = key::of(&engine.saga, id)?;
        let notified = locked::update(engine, transaction, &key, |stored| {
            let journal = Journal::of(stored)?;
            // A newer release's instance can have a wait that this process does not know.
            if journal.index_of(step).is_none_or(|index| journal.steps[index].wait.is_none()) {
                check_waits(engine, step)?;
            }
            Ok(decide(stored, journal, step))
        });
        let outcome = match notified.await? {
            Some(outcome) => outcome,
            None => check_waits(engine, step).map(|()| NotifyOutcome::NotFound)?,
        };
        tracing::debug!(saga = %engine.saga, id, step, ?outcome, "saga notified");
        Ok(outcome)
    }
}

fn check_waits<S>(engine: &Engine<S>, name: &str) -> Result<()> {
    let steps = engine.definitions().flat_map(|definition| &definition.steps);
    let waiting = steps.filter(|step| step.wait_limit.is_some());
    let names: BTreeSet<&str> = waiting.map(|step| step.name()).collect();
    if names.contains(name) {
        return Ok(());
    }
    let text = format!(
        "cannot notify the step \"{name}\" of saga \"{}\": no step with this name waits for a \
         condition; use one of [{}]",
        engine.saga,
        Vec::from_iter(names).join(", ")
    );
    Err(Error::new(ErrorKind::Config, text))
}

/// Needs only the row, so it also serves an instance that began with other steps.
fn decide(stored: &StoredSaga, mut journal: Journal, step: &str) -> Decision<NotifyOutcome> {
    let Some(index) = journal.index_of(step) else { return (NotifyOutcome::NotFound, None) };
    let current = journal.current_step();
    let entry = &journal.steps[index];
    let is_checking = stored.is_held || stored.claims > 0 || entry.action.under_way;
    let is_in_retry_delay = entry.action.failed > 0 && !is_checking && !journal.halted;
    let outcome = match &entry.wait {
        Some(wait) if wait.timed_out => NotifyOutcome::TooLate,
        _ if entry.made.is_some() => NotifyOutcome::AlreadyPassed,
        _ if current.is_none() => NotifyOutcome::TooLate,
        None => NotifyOutcome::NotFound,
        // The write that reaches this step waits for the lock, so its first check sees the event.
        Some(_) if current != Some(index) => NotifyOutcome::InTime,
        // So does the retry's claim. An earlier check would let events use up the attempts.
        Some(_) if is_in_retry_delay => NotifyOutcome::InTime,
        Some(_) => {
            journal.check_again(index, stored.read_at);
            return (NotifyOutcome::InTime, Some(journal.hand_over(Duration::ZERO)));
        }
    };
    (outcome, None)
}
