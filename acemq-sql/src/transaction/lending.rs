//! Lends a transaction to a handler, and gets it back whether the handler returns or drops it.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::sql::statement::Statement;

const TAKEN: &str = "a transaction is not used once it was given back or dropped";

/// The handler's part.
#[expect(missing_debug_implementations, reason = "users cannot name it")]
pub struct Loan<T> {
    /// `None` only after it is given back.
    transaction: Option<T>,
    slot: Arc<Mutex<Slot<T>>>,
}

/// The consumer's part.
#[expect(missing_debug_implementations, reason = "users cannot name it")]
pub struct Lender<T> {
    slot: Arc<Mutex<Slot<T>>>,
    /// The inbox keys to mark if the handler ends the transaction itself.
    pub(crate) keys: Vec<String>,
    /// The statements that move a stream's checkpoint again if the handler rolls it back.
    pub(crate) claim: Vec<Statement>,
    /// Only on a single-writer database.
    _write_permit: Option<OwnedSemaphorePermit>,
}

enum Slot<T> {
    /// The handler owns the transaction.
    Lent,
    Dropped(T),
    /// The consumer no longer waits for the transaction.
    Closed,
}

pub(crate) fn lend<T>(
    transaction: T,
    write_permit: Option<OwnedSemaphorePermit>,
) -> (Loan<T>, Lender<T>) {
    let slot = Arc::new(Mutex::new(Slot::Lent));
    let loan = Loan { transaction: Some(transaction), slot: Arc::clone(&slot) };
    (loan, Lender { slot, keys: Vec::new(), claim: Vec::new(), _write_permit: write_permit })
}

impl<T> Loan<T> {
    pub(crate) fn get(&self) -> &T {
        self.transaction.as_ref().unwrap_or_else(|| unreachable!("{TAKEN}"))
    }

    pub(crate) fn get_mut(&mut self) -> &mut T {
        self.transaction.as_mut().unwrap_or_else(|| unreachable!("{TAKEN}"))
    }

    /// Leaves the transaction to the consumer, or drops it if the consumer no longer waits.
    pub(crate) fn abandon(&mut self) {
        let Some(transaction) = self.transaction.take() else { return };
        let mut slot = self.slot.lock();
        if matches!(*slot, Slot::Lent) {
            *slot = Slot::Dropped(transaction);
        }
    }
}

impl<T> Lender<T> {
    /// Takes a returned transaction, unless another lender has lent it.
    pub(super) fn take_returned(&self, loan: &mut Loan<T>) -> Option<T> {
        let is_own = Arc::ptr_eq(&self.slot, &loan.slot);
        loan.transaction.take_if(|_| is_own)
    }

    /// Stops waiting, and takes an abandoned transaction. Returns `None` if it is still in use.
    pub(crate) fn close(&self) -> Option<T> {
        match std::mem::replace(&mut *self.slot.lock(), Slot::Closed) {
            Slot::Dropped(transaction) => Some(transaction),
            Slot::Lent | Slot::Closed => None,
        }
    }
}
