//! Where a store gets the transactions of handlers and saga steps.

use std::{error::Error as StdError, time::Duration};

use sqlx::Pool;

use super::{
    guarded::Guarded,
    handler::{HandlerTransaction, TransactionHold},
    lending::{Lender, Loan},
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

    /// Gives the two parts of a lent transaction their public types.
    #[doc(hidden)]
    fn wrap(
        loan: Loan<Self::Owned>,
        lender: Lender<Self::Owned>,
    ) -> (Self::Transaction, Self::Hold);

    #[doc(hidden)]
    fn loan(transaction: &mut Self::Transaction) -> &mut Loan<Self::Owned>;

    #[doc(hidden)]
    fn lender(hold: &Self::Hold) -> &Lender<Self::Owned>;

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

    fn wrap(
        loan: Loan<Guarded<DB>>,
        lender: Lender<Guarded<DB>>,
    ) -> (HandlerTransaction<DB>, TransactionHold<DB>) {
        (HandlerTransaction { loan }, TransactionHold { lender })
    }

    fn loan(transaction: &mut HandlerTransaction<DB>) -> &mut Loan<Guarded<DB>> {
        &mut transaction.loan
    }

    fn lender(hold: &TransactionHold<DB>) -> &Lender<Guarded<DB>> {
        &hold.lender
    }

    fn fault(error: &(dyn StdError + 'static)) -> Fault {
        Fault::behind::<DB>(error)
    }

    fn is_exhausted(&self, pool: &Pool<DB>, error: &(dyn StdError + 'static)) -> bool {
        pool_state::is_pool_contended(pool)
            && causes(error).any(|cause| displays_as(cause, &sqlx::Error::PoolTimedOut))
    }

    fn pool_size(&self, pool: &Pool<DB>) -> Option<usize> {
        pool_state::size(pool)
    }
}
