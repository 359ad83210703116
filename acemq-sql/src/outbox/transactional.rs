//! The `TransactionalOutbox` implementation.

use acemq::{OutboxRecord, Result, outbox::TransactionalOutbox};

use super::SqlOutbox;
#[cfg(feature = "_postgres")]
use crate::driver::{Driver, Tx};
use crate::{database::SqlDatabase, transaction::HandlerTransaction};

impl<DB: SqlDatabase> TransactionalOutbox<HandlerTransaction<DB>> for SqlOutbox<DB> {
    async fn add_in(
        &self,
        transaction: &mut HandlerTransaction<DB>,
        record: &OutboxRecord,
    ) -> Result<()> {
        self.add(transaction, record).await
    }
}

#[cfg(feature = "_postgres")]
impl<D: Driver> TransactionalOutbox<Tx<D>> for SqlOutbox<sqlx::Postgres> {
    async fn add_in(&self, transaction: &mut Tx<D>, record: &OutboxRecord) -> Result<()> {
        self.add(transaction, record).await
    }
}
