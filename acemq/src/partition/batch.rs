//! Consuming partitions in batches.

use std::fmt;

use super::{Partitions, StartPartitionedConsumer};
use crate::{
    codec::{AnyFormat, Decode},
    consume::{Ack, BatchBuilder, BatchTransactionalStore, Message, TransactionalHandler},
    error::HandlerError,
};

/// Starts a consumer of all partitions that handles messages in batches. Created by
/// [`PartitionedConsumerBuilder::batch`](super::PartitionedConsumerBuilder::batch).
#[must_use = "a consumer does nothing until it is started"]
pub struct PartitionedBatchBuilder<T, C = AnyFormat> {
    pub(super) partitions: Partitions,
    pub(super) each: BatchBuilder<T, C>,
}

impl<T: Send + 'static, C: Decode<T>> PartitionedBatchBuilder<T, C> {
    /// Starts one consumer per partition. Resolves once all are subscribed.
    ///
    /// # Errors
    /// See [`BatchBuilder::start`]. Consumers already started are stopped.
    ///
    /// # Cancellation
    /// Dropping the future stops the consumers already started.
    pub fn start<F, Fut, R>(self, handler: F) -> StartPartitionedConsumer
    where
        F: Fn(Vec<Message<T>>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
        R: Into<Ack>,
    {
        StartPartitionedConsumer::new(self.partitions, self.each.start(handler))
    }

    /// Like [`start`](Self::start), with one transaction per batch.
    ///
    /// # Errors
    /// See [`BatchBuilder::start_in_transaction`]. Consumers already started are stopped.
    ///
    /// # Cancellation
    /// Dropping the future stops the consumers already started.
    pub fn start_in_transaction<S: BatchTransactionalStore, E: Into<HandlerError>>(
        self,
        store: S,
        handler: impl for<'a> TransactionalHandler<'a, (), Vec<Message<T>>, S::Transaction, E>,
    ) -> StartPartitionedConsumer {
        let each = self.each.start_in_transaction(store, handler);
        StartPartitionedConsumer::new(self.partitions, each)
    }
}

impl<T, C> fmt::Debug for PartitionedBatchBuilder<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartitionedBatchBuilder")
            .field("partitions", &self.partitions)
            .field("each", &self.each)
            .finish()
    }
}
