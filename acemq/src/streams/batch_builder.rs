//! The builder of a stream consumer with a batch handler.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    builder::{StartStreamConsumer, StreamConsumerBuilder},
    checkpoint::TransactionalCheckpointStore,
    reader::Batches,
};
use crate::{
    codec::{AnyFormat, Decode},
    error::HandlerError,
    handler::{BorrowingHandler, Message, TransactionalHandler, TypedBatchProcessor},
};

impl<T, C> StreamConsumerBuilder<T, C> {
    /// Passes up to `size` messages to each call of a transactional handler, and commits them
    /// together. By default, each message has its own call and commit. Call this after the other
    /// options, and then [`start_in_transaction`](StreamBatchBuilder::start_in_transaction).
    ///
    /// A free handler waits up to `wait` for its batch to fill. With zero, it takes the messages
    /// that have already arrived. A batch is never empty, and is in offset order. It has no
    /// filtered messages, and none that the checkpoint has already passed.
    ///
    /// The [`handler_timeout`](Self::handler_timeout) applies to each call, and the counters count
    /// messages. The [`prefetch`](Self::prefetch) defaults to `2 × size`, and at least 100, so that
    /// the next batch arrives while one is being handled.
    pub fn batch(self, size: u16, wait: Duration) -> StreamBatchBuilder<T, C> {
        StreamBatchBuilder { builder: self, size, wait }
    }
}

/// Starts a stream consumer that handles messages in batches. Created by
/// [`StreamConsumerBuilder::batch`].
#[must_use = "a stream consumer does nothing until it is started"]
pub struct StreamBatchBuilder<T, C = AnyFormat> {
    builder: StreamConsumerBuilder<T, C>,
    size: u16,
    wait: Duration,
}

impl<T: Send + 'static, C: Decode<T>> StreamBatchBuilder<T, C> {
    /// Starts the consumer with an `async fn(Vec<Message<T>>, &mut Tx) -> anyhow::Result<()>`. The
    /// handler's writes commit with the checkpoint after the batch's last message. The guarantees
    /// are those of [`StreamConsumerBuilder::start_in_transaction`].
    ///
    /// An error, panic or timeout rolls the batch back. The handler is then called for each message
    /// by itself, in offset order. Only a failure of that call uses an attempt, and
    /// [`on_failure`](StreamConsumerBuilder::on_failure) applies to it. The messages also run by
    /// themselves if the database is unavailable, the outcome of the commit is unknown, or another
    /// process with the same reader name has handled some of them.
    ///
    /// After [`failed_items`](crate::failed_items), the messages between the named ones run again as batches,
    /// and `on_failure` applies to each named one in its turn. A [`snooze`](crate::snooze) delays the batch.
    ///
    /// An undecodable message fails by itself, after the messages before it have committed.
    ///
    /// Closing the consumer waits for the running call. A batch that is still filling, and the rest
    /// of a failed one, are left to the next consumer.
    ///
    /// The handler must not run `COMMIT`. That would commit the checkpoint of the whole batch, so
    /// that its messages would be skipped as duplicates if the handler then failed.
    ///
    /// # Errors
    /// Those of [`StreamConsumerBuilder::start_in_transaction`]. Also
    /// [`ErrorKind::Config`](crate::ErrorKind::Config) if the size is 0 or above the prefetch.
    ///
    /// # Cancellation
    /// Dropping the future leaves nothing running.
    pub fn start_in_transaction<S: TransactionalCheckpointStore, E: Into<HandlerError>>(
        self,
        store: S,
        handler: impl for<'a> TransactionalHandler<'a, (), Vec<Message<T>>, S::Transaction, E>,
    ) -> StartStreamConsumer {
        let Self { builder, size, wait } = self;
        let one = BorrowingHandler::of(handler.clone(), (), |message| vec![message]);
        let many = BorrowingHandler::of(handler, (), Message::<Vec<Message<T>>>::into_payload);
        let (start, processor) = builder.into_transactional(store, one);
        let processor = Arc::new(TypedBatchProcessor { processor, handler: Arc::new(many) });
        start.with_batches(Batches { size, wait, processor })
    }
}

impl<T, C> fmt::Debug for StreamBatchBuilder<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamBatchBuilder")
            .field("builder", &self.builder)
            .field("size", &self.size)
            .field("wait", &self.wait)
            .finish()
    }
}
