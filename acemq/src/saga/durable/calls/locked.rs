//! Changes an instance from the caller's transaction.
//!
//! The caller locks the row, decides from what it reads, and writes at most once. That write revokes
//! the lease, so the next write of a running worker fails on its fencing token. It always changes the
//! journal's text, or `claims` could hand the next token to the same task.

use crate::saga::durable::{
    engine::{Engine, endings},
    store::{SagaWrite, StoredSaga, transaction::JoinsTransaction},
};
use crate::{error::Result, runtime::store_call::bounded_as};

/// The caller's outcome, and the write if the instance changes.
pub(crate) type Decision<O> = (O, Option<SagaWrite>);

/// Locks an instance, and applies what `decide` returns. Returns `None` if it does not exist.
pub(crate) async fn update<S: JoinsTransaction<T>, T, O>(
    engine: &Engine<S>,
    transaction: &mut T,
    key: &str,
    decide: impl FnOnce(&StoredSaga) -> Result<Decision<O>>,
) -> Result<Option<O>> {
    let store = &engine.store;
    let Some(stored) = bounded_as("lock a saga", || store.lock_in(transaction, key)).await? else {
        return Ok(None);
    };
    let (outcome, write) = decide(&stored)?;
    if let Some(write) = write {
        bounded_as("change a saga", || store.change_in(transaction, &stored, &write)).await?;
        endings::count_change(&stored, &write);
    }
    // Also without a write, because a worker skips a due instance while it is locked.
    engine.signal.may_be_due_soon();
    Ok(Some(outcome))
}
