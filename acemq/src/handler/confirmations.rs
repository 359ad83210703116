//! Batches concurrent idempotency confirmations into one store call.

use tokio::sync::{Semaphore, oneshot};

use crate::{
    error::Result,
    idempotency::{IdempotencyStore, Lease, SharedIdempotencyStore},
    store_call::bounded,
    sync::Mutex,
};

/// A confirmation is written at once if the store is idle, and otherwise with the next batch.
#[derive(Debug)]
pub(super) struct Confirmations {
    waiting: Mutex<Vec<Waiting>>,
    /// The holder writes all waiting confirmations.
    turn: Semaphore,
}

#[derive(Debug)]
struct Waiting {
    lease: Lease,
    /// Dropped if the write failed or was cancelled.
    written: oneshot::Sender<()>,
}

impl Confirmations {
    pub(super) fn new() -> Self {
        Self { waiting: Mutex::default(), turn: Semaphore::new(1) }
    }

    /// If cancelled, the confirmation may still be written. That is correct, because the handler ran.
    pub(super) async fn confirm(
        &self,
        store: &SharedIdempotencyStore,
        lease: &Lease,
    ) -> Result<()> {
        let (written, mut answered) = oneshot::channel();
        self.waiting.lock().push(Waiting { lease: lease.clone(), written });
        let turn = tokio::select! {
            biased;
            written = &mut answered => match written {
                Ok(()) => return Ok(()),
                Err(_) => None,
            },
            turn = self.turn.acquire() => turn.ok(),
        };
        if turn.is_some() {
            let batch = std::mem::take(&mut *self.waiting.lock());
            if let [_, _, ..] = &*batch {
                let leases: Vec<Lease> =
                    batch.iter().map(|waiting| waiting.lease.clone()).collect();
                if bounded(|| store.confirm_batch(&leases)).await.is_ok() {
                    for waiting in batch {
                        let _ = waiting.written.send(());
                    }
                    if answered.try_recv().is_ok() {
                        return Ok(());
                    }
                }
            }
        }
        // A batch may have failed because of another key.
        bounded(|| store.confirm(lease)).await
    }
}
