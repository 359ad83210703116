//! The transaction that a handler receives from a driver.

use std::{
    error::Error as StdError,
    fmt,
    ops::{Deref, DerefMut},
};

use acemq::{BoxError, Result};

use super::{owned::Owned, pool::DriverPool};
use crate::{
    connection::failure::failed,
    database::{
        driver::{Driver, Execute},
        query::{Query, Row},
    },
    transaction::{claimed::Claimed, owned::OwnedTransaction as _},
};

/// The transaction of a handler or saga step, from your client's pool `D`.
///
/// It dereferences to the client's connection or transaction. Pass `tx` itself to
/// [`SqlOutbox::add`](crate::SqlOutbox::add). Return `Ok` to commit, or an error to roll back.
///
/// As with a [`HandlerTransaction`](crate::HandlerTransaction), do not run `COMMIT` or `ROLLBACK`:
/// the message is then dead-lettered. An SQL error aborts the transaction even if you ignore it,
/// unless you roll back to a savepoint.
pub struct Tx<D: Driver>(pub(super) Claimed<Owned<D>>);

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
        Ok(Self(Claimed::new(owned, None)))
    }
}

impl<D: Driver> Deref for Tx<D> {
    type Target = <D::Transaction as Deref>::Target;

    fn deref(&self) -> &Self::Target {
        self.0.connection.transaction()
    }
}

impl<D: Driver<Transaction: DerefMut>> DerefMut for Tx<D> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.0.connection.transaction_mut()
    }
}

impl<D: Driver> Execute for Tx<D> {
    async fn run_script(&mut self, sql: &str) -> Result<(), BoxError> {
        self.0.connection.transaction_mut().run_script(sql).await
    }

    async fn run_query(&mut self, query: Query<'_>) -> Result<u64, BoxError> {
        self.0.connection.transaction_mut().run_query(query).await
    }

    async fn fetch_rows(&mut self, query: Query<'_>) -> Result<Vec<Row>, BoxError> {
        self.0.connection.transaction_mut().fetch_rows(query).await
    }

    fn sqlstate(error: &(dyn StdError + 'static)) -> Option<String> {
        D::Transaction::sqlstate(error)
    }

    fn transaction_depth(&mut self) -> usize {
        self.0.connection.depth()
    }
}

impl<D: Driver> fmt::Debug for Tx<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tx").finish_non_exhaustive()
    }
}
