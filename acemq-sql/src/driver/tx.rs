//! The transaction that a handler receives from a driver.

use std::{
    error::Error as StdError,
    fmt,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use acemq::{BoxError, Result};

use super::{owned::Owned, pool::DriverPool};
use crate::{
    connection::failure::failed,
    database::{
        driver::{Driver, Execute},
        query::{Query, Row},
    },
    transaction::{handler::TAKEN, owned::OwnedTransaction as _, slot::Slot},
};

/// The transaction of a handler or saga step, from your client's pool `D`.
///
/// It dereferences to the client's connection or transaction. Pass `tx` itself to
/// [`SqlOutbox::add`](crate::SqlOutbox::add). Return `Ok` to commit, or an error to roll back.
///
/// As with a [`HandlerTransaction`](crate::HandlerTransaction), do not run `COMMIT` or `ROLLBACK`:
/// the message is then dead-lettered. An SQL error aborts the transaction even if you ignore it,
/// unless you roll back to a savepoint.
pub struct Tx<D: Driver> {
    /// `None` only after the transaction is consumed.
    owned: Option<Owned<D>>,
    slot: Arc<Slot<Owned<D>>>,
}

impl<D: Driver> Tx<D> {
    /// Begins a transaction for calling a handler in a unit test. Query it to see the handler's
    /// writes. It never commits: dropping it rolls it back.
    ///
    /// # Errors
    /// If no connection is available within 25 seconds, or the transaction cannot begin.
    ///
    /// # Cancellation
    /// Dropping the future leaves no transaction open.
    pub async fn for_test(pool: &D) -> Result<Self> {
        let mut owned = Owned::new(DriverPool::new(pool.clone()), None, None);
        owned.begin().await.map_err(failed(|| "cannot begin a transaction".to_owned()))?;
        Ok(Self::new(owned).0)
    }

    pub(super) fn new(owned: Owned<D>) -> (Self, TxHold<D>) {
        let slot = Arc::new(Slot::new());
        (Self { owned: Some(owned), slot: Arc::clone(&slot) }, TxHold(slot))
    }

    pub(super) fn owned(&mut self) -> &mut Owned<D> {
        self.owned.as_mut().unwrap_or_else(|| unreachable!("{TAKEN}"))
    }
}

impl<D: Driver> Deref for Tx<D> {
    type Target = <D::Transaction as Deref>::Target;

    fn deref(&self) -> &Self::Target {
        self.owned.as_ref().unwrap_or_else(|| unreachable!("{TAKEN}")).transaction()
    }
}

impl<D: Driver<Transaction: DerefMut>> DerefMut for Tx<D> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.owned().transaction_mut()
    }
}

impl<D: Driver> Execute for Tx<D> {
    async fn run_script(&mut self, sql: &str) -> Result<(), BoxError> {
        self.owned().transaction_mut().run_script(sql).await
    }

    async fn run_query(&mut self, query: Query<'_>) -> Result<u64, BoxError> {
        self.owned().transaction_mut().run_query(query).await
    }

    async fn fetch_rows(&mut self, query: Query<'_>) -> Result<Vec<Row>, BoxError> {
        self.owned().transaction_mut().fetch_rows(query).await
    }

    fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
        D::Transaction::sqlstate(error)
    }

    fn transaction_depth(&mut self) -> usize {
        self.owned().depth()
    }
}

impl<D: Driver> Drop for Tx<D> {
    fn drop(&mut self) {
        if let Some(owned) = self.owned.take() {
            self.slot.put(owned);
        }
    }
}

impl<D: Driver> fmt::Debug for Tx<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tx").finish_non_exhaustive()
    }
}

/// The consumer's handle to a [`Tx`] that a handler is using. Dropping it rolls back, at the latest
/// when the handler drops the transaction.
pub struct TxHold<D: Driver>(Arc<Slot<Owned<D>>>);

impl<D: Driver> TxHold<D> {
    pub(super) fn take_returned(&self, mut transaction: Tx<D>) -> Option<Owned<D>> {
        let is_own = Arc::ptr_eq(&self.0, &transaction.slot);
        transaction.owned.take_if(|_| is_own)
    }

    pub(super) fn take_dropped(&self) -> Option<Owned<D>> {
        self.0.close()
    }
}

impl<D: Driver> Drop for TxHold<D> {
    fn drop(&mut self) {
        drop(self.take_dropped());
    }
}

impl<D: Driver> fmt::Debug for TxHold<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TxHold").finish_non_exhaustive()
    }
}
