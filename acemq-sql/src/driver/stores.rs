//! The stores on a driver.

use acemq::{OutboxRecord, Result, outbox::TransactionalOutbox};
use sqlx::Postgres;

use super::{source::Source, tx::Tx};
use crate::{
    database::driver::Driver,
    stores::{
        checkpoints::SqlStreamCheckpoints, idempotency::SqlIdempotency, outbox::SqlOutbox,
        saga::SqlSagaStore,
    },
};

/// The idempotency store whose handlers use the pool `D`.
pub type Idempotency<D> = SqlIdempotency<Postgres, Source<D>>;

/// The saga store whose steps use the pool `D`.
pub type SagaStore<D> = SqlSagaStore<Postgres, Source<D>>;

/// Stream checkpoints whose handlers use the pool `D`.
pub type StreamCheckpoints<D> = SqlStreamCheckpoints<Postgres, Source<D>>;

impl SqlIdempotency<Postgres> {
    /// Gives handlers a [`Tx`] from your own client's `pool`. The store's pool still does everything
    /// outside those transactions, and must reach the same tables.
    #[must_use]
    pub fn driver<D: Driver>(self, pool: D) -> Idempotency<D> {
        self.with_source(Source::new(pool))
    }
}

impl SqlSagaStore<Postgres> {
    /// Gives steps a [`Tx`] from your own client's `pool`. The store's pool still does everything
    /// outside those transactions, and must reach the same tables.
    #[must_use]
    pub fn driver<D: Driver>(self, pool: D) -> SagaStore<D> {
        self.with_source(Source::new(pool))
    }
}

impl SqlStreamCheckpoints<Postgres> {
    /// Gives handlers a [`Tx`] from your own client's `pool`. The store's pool still does everything
    /// outside those transactions, and must reach the same tables.
    #[must_use]
    pub fn driver<D: Driver>(self, pool: D) -> StreamCheckpoints<D> {
        self.with_source(Source::new(pool))
    }
}

impl<D: Driver> TransactionalOutbox<Tx<D>> for SqlOutbox<Postgres> {
    async fn add_in(&self, transaction: &mut Tx<D>, record: &OutboxRecord) -> Result<()> {
        self.add(transaction, record).await
    }
}
