//! Serializes transactions on single-writer databases.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::database::{DialectOf, SqlDatabase, transaction::TransactionDialect};

/// A fair lock shared by clones, so that writers queue instead of polling for the database's lock.
/// It does nothing on a database with concurrent writers.
#[derive(Clone)]
pub(crate) struct WriteLock(Option<Arc<Semaphore>>);

impl WriteLock {
    pub(crate) fn of<DB: SqlDatabase>() -> Self {
        Self(DialectOf::<DB>::IS_SINGLE_WRITER.then(|| Arc::new(Semaphore::new(1))))
    }

    /// Waits for the lock, which is held until the permit is dropped.
    pub(crate) async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        Arc::clone(self.0.as_ref()?).acquire_owned().await.ok()
    }
}
