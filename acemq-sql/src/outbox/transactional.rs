//! The `TransactionalOutbox` implementation.

use acemq::{OutboxRecord, Result, outbox::TransactionalOutbox};

use super::SqlOutbox;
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
