//! A driver as a store's source of transactions.

use std::{error::Error as StdError, fmt, time::Duration};

use sqlx::{PgPool, Postgres};

use super::{owned::Owned, pool::DriverPool, tx::Tx};
use crate::{
    connection::pool_state::MAX_PERMIT_WAIT,
    database::{
        driver::{Driver, Execute},
        fault::causes,
        transaction::Fault,
    },
    dialects::postgres::transaction::fault_of,
    transaction::{
        claimed::Claimed,
        source::{Sealed, TransactionSource},
    },
};

/// The [`TransactionSource`] of a store after its `driver` method. Handlers receive a [`Tx`].
#[derive(Clone)]
pub struct Source<D> {
    pool: DriverPool<D>,
}

impl<D: Driver> Source<D> {
    pub(super) fn new(driver: D) -> Self {
        Self { pool: DriverPool::new(driver) }
    }
}

impl<D> Sealed for Source<D> {}

impl<D: Driver> TransactionSource<Postgres> for Source<D> {
    type Transaction = Tx<D>;
    type Owned = Owned<D>;

    const IS_DRIVER: bool = true;

    async fn acquire(&self, _: &PgPool, timeout: Option<Duration>) -> sqlx::Result<Owned<D>> {
        let permit =
            self.pool.state.handler_permit(Some(self.pool.driver.pool_size()), MAX_PERMIT_WAIT);
        Ok(Owned::new(self.pool.clone(), timeout, Some(permit.await?)))
    }

    fn wrap(claimed: Claimed<Owned<D>>) -> Tx<D> {
        Tx(claimed)
    }

    fn into_claimed(transaction: Tx<D>) -> Claimed<Owned<D>> {
        transaction.0
    }

    fn connection(transaction: &mut Tx<D>) -> &mut Owned<D> {
        &mut transaction.0.connection
    }

    fn fault(error: &(dyn StdError + 'static)) -> Fault {
        match causes(error).find_map(D::Transaction::sqlstate) {
            Some(code) => fault_of(&code),
            // The errors of our own statements are sqlx's.
            None => Fault::behind::<Postgres>(error),
        }
    }

    fn is_exhausted(&self, _: &PgPool, error: &(dyn StdError + 'static)) -> bool {
        causes(error).any(|cause| self.pool.driver.is_exhausted(cause))
    }

    fn pool_size(&self, _: &PgPool) -> Option<usize> {
        Some(self.pool.driver.pool_size())
    }
}

impl<D> fmt::Debug for Source<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A pool's own output can include credentials.
        f.debug_struct("Source").finish_non_exhaustive()
    }
}
