//! Wakes the step that waits for a condition.

use std::time::Duration;

use super::{
    engine::Engine,
    journal::{Journal, NextAction},
    key,
    locked::{self, Decision},
    saga::DurableSaga,
    store::SagaStore,
    transaction::JoinsTransaction,
};
use crate::error::{Error, ErrorKind, Result};

/// The outcome of [`DurableSaga::notify`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the saga ignores an event that came too late"]
#[expect(clippy::exhaustive_enums, reason = "a caller should handle every outcome")]
pub enum NotifyOutcome {
    /// The step will check its condition after your commit, and before it can time out. The instance
    /// can still fail at another step, or be cancelled.
    InTime,
    /// The step's condition already held, as when an event is delivered twice.
    AlreadyPassed,
    /// The wait has timed out, or the instance has failed or was cancelled. Nothing will act on the
    /// event: roll back, or undo its effect yourself.
    TooLate,
    /// No instance with this id has the step. If it may be about to begin, or belongs to a release
    /// that this process does not know, roll back and have the event sent again.
    NotFound,
}

impl<In, Out, S: SagaStore> DurableSaga<In, Out, S> {
    /// Makes a [waiting step](super::DurableStepBuilder::wait_until) check its condition. Call it in
    /// the transaction that writes what the condition reads. It may come before the wait begins, or
    /// more than once. It does not extend the wait.
    ///
    /// It locks the instance's row until the transaction ends. Call it after your own writes, so that
    /// it cannot deadlock with a transactional step.
    ///
    /// # Errors
    /// - [`ErrorKind::Config`] if `step` is not a waiting step, and the errors of an invalid id.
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
        check_waits(engine, step)?;
        let key = key::of(&engine.saga, id)?;
        let notified = locked::update(engine, transaction, &key, |stored| {
            Ok(decide(Journal::of(stored)?, step))
        });
        let outcome = notified.await?.unwrap_or(NotifyOutcome::NotFound);
        tracing::debug!(saga = %engine.saga, id, step, ?outcome, "saga notified");
        Ok(outcome)
    }
}

fn check_waits<S>(engine: &Engine<S>, name: &str) -> Result<()> {
    let waiting = engine.steps.iter().filter(|step| step.wait_limit.is_some());
    let names: Vec<&str> = waiting.map(|step| step.name()).collect();
    if names.contains(&name) {
        return Ok(());
    }
    let text = format!(
        "cannot notify the step \"{name}\" of saga \"{}\": no step with this name waits for a \
         condition; use one of [{}]",
        engine.saga,
        names.join(", ")
    );
    Err(Error::new(ErrorKind::Config, text))
}

/// Needs only the journal, so it also serves an instance that began with other steps.
fn decide(mut journal: Journal, step: &str) -> Decision<NotifyOutcome> {
    let Some(index) = journal.index_of(step) else { return (NotifyOutcome::NotFound, None) };
    let current = journal.current_step();
    let entry = &mut journal.steps[index];
    let outcome = match &mut entry.wait {
        Some(wait) if wait.timed_out => NotifyOutcome::TooLate,
        _ if entry.made.is_some() => NotifyOutcome::AlreadyPassed,
        _ if current.is_none() => NotifyOutcome::TooLate,
        None => NotifyOutcome::NotFound,
        // The write that reaches this step waits for the lock, so its first check sees the event.
        Some(_) if current != Some(index) => NotifyOutcome::InTime,
        Some(wait) => {
            wait.notified = wait.notified.wrapping_add(1);
            journal.cancel_attempt(NextAction::Run(index));
            return (NotifyOutcome::InTime, Some(journal.hand_over(Duration::ZERO)));
        }
    };
    (outcome, None)
}
