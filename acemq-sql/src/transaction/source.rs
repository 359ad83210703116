//! Where a store gets the transactions of handlers and saga steps.

use std::{error::Error as StdError, sync::Arc, time::Duration};

use sqlx::Pool;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    guarded::Guarded,
    handler::{HandlerTransaction, TransactionHold},
    owned::OwnedTransaction,
};
use crate::{
    connection::pool_state,
    database::{
        SqlDatabase,
        fault::{causes, displays_as},
        transaction::Fault,
    },
};

/// Supplies the transactions that a store passes to handlers: [`Sqlx`] by default, or another
/// PostgreSQL client after the store's `driver` method.
///
/// This trait is sealed.
pub trait TransactionSource<DB: SqlDatabase>: Sealed + Clone + Send + Sync + 'static {
    /// The transaction that a handler receives.
    type Transaction: Send + 'static;
    /// The consumer's handle to that transaction.
    type Hold: Send + Sync + 'static;
    #[doc(hidden)]
    type Owned: OwnedTransaction<DB>;

    /// Whether its connections come from another pool than the store's.
    #[doc(hidden)]
    const IS_DRIVER: bool = false;

    /// Waits for room for the transaction of a handler that is cancelled after `timeout`. `pool` is
    /// the store's own.
    #[doc(hidden)]
    fn acquire(
        &self,
        pool: &Pool<DB>,
        timeout: Option<Duration>,
    ) -> impl Future<Output = sqlx::Result<Self::Owned>> + Send;

    /// Splits an open transaction into the handler's part and the consumer's.
    #[doc(hidden)]
    fn lend(
        owned: Self::Owned,
        write_permit: Option<OwnedSemaphorePermit>,
    ) -> (Self::Transaction, Self::Hold);

    /// Takes a returned transaction, unless it belongs to another hold.
    #[doc(hidden)]
    fn take_returned(hold: &Self::Hold, transaction: Self::Transaction) -> Option<Self::Owned>;

    /// Takes a dropped transaction. Returns `None` if it is still in use.
    #[doc(hidden)]
    fn take_dropped(hold: &Self::Hold) -> Option<Self::Owned>;

    /// Borrows a transaction that stays with its handler.
    #[doc(hidden)]
    fn owned(transaction: &mut Self::Transaction) -> &mut Self::Owned;

    /// Classifies the error of a handler or a commit.
    #[doc(hidden)]
    fn fault(error: &(dyn StdError + 'static)) -> Fault;

    /// Whether a handler failed because it found no free connection in the pool.
    #[doc(hidden)]
    fn is_exhausted(&self, pool: &Pool<DB>, error: &(dyn StdError + 'static)) -> bool;

    /// The number of connections that limits concurrent handlers.
    #[doc(hidden)]
    fn pool_size(&self, pool: &Pool<DB>) -> Option<usize>;
}

pub trait Sealed {}

/// The default [`TransactionSource`]: the store's own pool. Handlers receive a
/// [`HandlerTransaction`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Sqlx;

impl Sealed for Sqlx {}

impl<DB: SqlDatabase> TransactionSource<DB> for Sqlx {
    type Transaction = HandlerTransaction<DB>;
    type Hold = TransactionHold<DB>;
    type Owned = Guarded<DB>;

    fn acquire(
        &self,
        pool: &Pool<DB>,
        timeout: Option<Duration>,
    ) -> impl Future<Output = sqlx::Result<Guarded<DB>>> + Send {
        Guarded::for_handler(pool, timeout)
    }

    fn lend(
        owned: Guarded<DB>,
        write_permit: Option<OwnedSemaphorePermit>,
    ) -> (HandlerTransaction<DB>, TransactionHold<DB>) {
        HandlerTransaction::new(owned, write_permit)
    }

    fn take_returned(
        hold: &TransactionHold<DB>,
        mut transaction: HandlerTransaction<DB>,
    ) -> Option<Guarded<DB>> {
        let is_own = Arc::ptr_eq(&hold.slot, &transaction.slot);
        transaction.connection.take_if(|_| is_own)
    }

    fn take_dropped(hold: &TransactionHold<DB>) -> Option<Guarded<DB>> {
        hold.slot.close()
    }

    fn owned(transaction: &mut HandlerTransaction<DB>) -> &mut Guarded<DB> {
        transaction.guarded()
    }

    fn fault(error: &(dyn StdError + 'static)) -> Fault {
        Fault::behind::<DB>(error)
    }

    fn is_exhausted(&self, pool: &Pool<DB>, error: &(dyn StdError + 'static)) -> bool {
        // sqlx reports an unreachable database in the same way, and that may be another pool's.
        pool.size() >= pool.options().get_max_connections()
            && causes(error).any(|cause| displays_as(cause, &sqlx::Error::PoolTimedOut))
    }

    fn pool_size(&self, pool: &Pool<DB>) -> Option<usize> {
        pool_state::size(pool)
    }
}
