//! A driver as a store's source of transactions.

use std::{
    any::TypeId,
    error::Error as StdError,
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use sqlx::{PgPool, Postgres};
use tokio::sync::OwnedSemaphorePermit;

use super::{Driver, Execute, Tx, TxHold, owned::Owned};
use crate::{
    postgres::transaction::fault_of,
    session::pool_state::{MAX_PERMIT_WAIT, PoolState},
    transaction::{TransactionSource, dialect::Fault, fault::causes, source::Sealed},
};

/// The state of each pool in use. A source keeps its pool alive, so a live id is never reused.
static POOLS: Mutex<Vec<(PoolId, Weak<PoolState>)>> = Mutex::new(Vec::new());

type PoolId = (TypeId, usize);

/// The [`TransactionSource`] of a store after its `driver` method. Handlers receive a [`Tx`].
#[derive(Clone)]
pub struct Source<D> {
    /// First, so that it is dropped before the pool.
    pub(super) state: Arc<PoolState>,
    pub(super) driver: D,
}

impl<D: Driver> Source<D> {
    pub(crate) fn new(driver: D) -> Self {
        let (id, size) = ((TypeId::of::<D>(), driver.pool_id()), driver.pool_size());
        let mut pools = POOLS.lock();
        pools.retain(|(_, state)| state.strong_count() > 0);
        let known = pools.iter().filter(|(known, _)| *known == id).find_map(|it| it.1.upgrade());
        let state = known.unwrap_or_else(|| {
            let state = Arc::new(PoolState::new(size));
            pools.push((id, Arc::downgrade(&state)));
            state
        });
        Self { state, driver }
    }
}

impl<D> Sealed for Source<D> {}

impl<D: Driver> TransactionSource<Postgres> for Source<D> {
    type Transaction = Tx<D>;
    type Hold = TxHold<D>;
    type Owned = Owned<D>;

    const IS_DRIVER: bool = true;

    async fn acquire(&self, _: &PgPool, timeout: Option<Duration>) -> sqlx::Result<Owned<D>> {
        let permit = self.state.handler_permit(Some(self.driver.pool_size()), MAX_PERMIT_WAIT);
        Ok(Owned::new(self.clone(), timeout, Some(permit.await?)))
    }

    // PostgreSQL has concurrent writers, so there is no write permit.
    fn lend(owned: Owned<D>, _: Option<OwnedSemaphorePermit>) -> (Tx<D>, TxHold<D>) {
        Tx::new(owned)
    }

    fn take_returned(hold: &TxHold<D>, transaction: Tx<D>) -> Option<Owned<D>> {
        hold.take_returned(transaction)
    }

    fn take_dropped(hold: &TxHold<D>) -> Option<Owned<D>> {
        hold.take_dropped()
    }

    fn owned(transaction: &mut Tx<D>) -> &mut Owned<D> {
        transaction.owned()
    }

    fn fault(error: &(dyn StdError + 'static)) -> Fault {
        match causes(error).find_map(D::Transaction::sqlstate) {
            Some(code) => fault_of(&code),
            // The errors of our own statements are sqlx's.
            None => Fault::behind::<Postgres>(error),
        }
    }

    fn is_exhausted(&self, _: &PgPool, error: &(dyn StdError + 'static)) -> bool {
        causes(error).any(|it| self.driver.is_exhausted(it))
    }

    fn pool_size(&self, _: &PgPool) -> Option<usize> {
        Some(self.driver.pool_size())
    }
}

impl<D> fmt::Debug for Source<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A pool's own output can include credentials.
        f.debug_struct("Source").finish_non_exhaustive()
    }
}
