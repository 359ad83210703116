//! Serializes transactions on single-writer databases.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::dialect::TransactionDialect;
use crate::database::{DialectOf, SqlDatabase};

/// Hands out turns in order and without polling; nothing where many can write. Clones take turns
/// with each other.
#[derive(Clone)]
pub(crate) struct Turn(Option<Arc<Semaphore>>);

impl Turn {
    pub(crate) fn of<DB: SqlDatabase>() -> Self {
        Self(DialectOf::<DB>::ONE_AT_A_TIME.then(|| Arc::new(Semaphore::new(1))))
    }

    /// Waits for a turn, which lasts until it is dropped.
    pub(crate) async fn take(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        Arc::clone(self.0.as_ref()?).acquire_owned().await.ok()
    }
}
