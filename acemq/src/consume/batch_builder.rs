//! The builders of batch consumers.

use std::{fmt, sync::Arc, time::Duration};

use futures_util::TryFutureExt as _;

use super::{
    builder::{ConsumerBuilder, Parts},
    mode::Mode,
    start::StartConsumer,
};
use crate::{
    codec::{AnyFormat, Decode},
    error::HandlerError,
    handler::{
        Ack, BatchProcessor, BatchStages, BatchTransactionalStore, BorrowingHandler, InTurn,
        Message, Processor, SharedTransactionalStore, TransactionalHandler, TypedBatchProcessor,
        TypedProcessor, UserHandler,
    },
};

impl<T, C> ConsumerBuilder<T, C> {
    /// Passes up to `size` messages to each handler call. Call this after the other options.
    ///
    /// ```
    /// use std::time::Duration;
    /// use acemq::{Client, Consumer, HandlerError, Message};
    ///
    /// async fn index(orders: Vec<Message<String>>) -> Result<(), HandlerError> {
    ///     println!("indexing {} orders in one request", orders.len());
    ///     Ok(())
    /// }
    ///
    /// async fn start(mq: &Client) -> acemq::Result<Consumer> {
    ///     mq.consumer("orders").batch(100, Duration::from_millis(20)).start(index).await
    /// }
    /// ```
    ///
    /// A free handler waits up to `wait` for its batch to fill. With zero, it takes the messages
    /// that have already arrived. A batch is never empty. It has no undecodable messages, at most
    /// one message per ordering key and, if the consumer deduplicates, no duplicates.
    ///
    /// If a batch fails, the handler is called again for each message by itself. Only a failure of
    /// that call uses an attempt. Retries also run by themselves.
    ///
    /// The [`concurrency`](Self::concurrency) and [`handler_timeout`](Self::handler_timeout) apply
    /// to batches, and the [`rate_limit`](Self::rate_limit) counts messages. The
    /// [`prefetch`](Self::prefetch) defaults to `size × (concurrency + 1)`, and at least 20.
    ///
    /// Some messages leave their batch:
    ///
    /// - A duplicate is acknowledged without reaching the handler, and an undecodable message is parked.
    /// - A message runs by itself if it is suspected of crashing the process, or if its idempotency key is
    ///   in progress elsewhere or has expired.
    /// - All messages run by themselves if the batch's keys cannot be claimed, its transaction deadlocks or
    ///   the outcome of its commit is unknown. That uses no attempt.
    /// - Once a batch has outlasted the broker's consumer timeout, that consumer handles every redelivered
    ///   message by itself.
    ///
    /// After a crash, the batch is redelivered, and an inbox skips its messages if it had committed. A
    /// graceful shutdown lets running batches finish. It requeues one that is still filling, or that fails
    /// during the shutdown.
    ///
    /// The circuit breaker, the counters and the `acemq.consume.*` metrics count messages, not batches.
    /// Interceptors also run for each message. If its batch fails, `after_handle` sees `Returned`, and the hooks
    /// run again when the message is handled by itself.
    ///
    /// Without ordering keys, a batch is in queue order. With them, it starts early if as many messages wait
    /// behind its keys as it has collected.
    pub fn batch(self, size: u16, wait: Duration) -> BatchBuilder<T, C> {
        BatchBuilder { builder: self, size, wait }
    }

    /// Like [`start_in_transaction`](Self::start_in_transaction), but waiting messages share one.
    pub(super) fn start_in_shared_transaction<S: SharedTransactionalStore>(
        self,
        store: Arc<S>,
        handler: BorrowingHandler<T, S::Transaction>,
    ) -> StartConsumer
    where
        T: Send + 'static,
        C: Decode<T>,
    {
        let can_share = store.can_share();
        let (settings, processor) = self.into_transactional(store, handler);
        if !can_share {
            tracing::warn!(
                queue = %settings.queue,
                "this store or its database cannot share transactions, so each message gets its own; \
                 use `in_transaction`"
            );
            return StartConsumer::new(settings, processor);
        }
        start((settings, processor), InTurn, Mode::SharedTransactions)
    }
}

/// Starts a consumer that handles messages in batches. Created by [`ConsumerBuilder::batch`].
#[must_use = "a consumer does nothing until it is started"]
pub struct BatchBuilder<T, C = AnyFormat> {
    builder: ConsumerBuilder<T, C>,
    size: u16,
    wait: Duration,
}

impl<T: Send + 'static, C: Decode<T>> BatchBuilder<T, C> {
    /// Passes a clone of `state` to each handler call as its first argument.
    pub fn with_state<S: Clone + Send + Sync + 'static>(self, state: S) -> BatchWithState<S, T, C> {
        BatchWithState { builder: self, state }
    }

    /// Starts the consumer with an `async fn(Vec<Message<T>>) -> Result<(), HandlerError>`. Success
    /// acknowledges every message. An error, panic, timeout or any [`Ack`] but `accept` fails the
    /// batch.
    ///
    /// The messages of a failed batch are handled again, even with
    /// [`idempotent`](ConsumerBuilder::idempotent). The handler must therefore take effect
    /// atomically or tolerate repeats.
    ///
    /// # Errors
    /// See [`ConsumerBuilder::start`]. Also [`ErrorKind::Config`](crate::ErrorKind::Config) if the
    /// size is 0 or above the prefetch, or if the consumer has a [`layer`](ConsumerBuilder::layer).
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start<F, Fut, R>(self, handler: F) -> StartConsumer
    where
        F: Fn(Vec<Message<T>>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
        R: Into<Ack>,
    {
        let handler = Arc::new(handler);
        let shared = Arc::clone(&handler);
        let one = UserHandler::new(move |message: Message<T>| shared(vec![message]));
        let many = move |batch: Message<Vec<Message<T>>>| handler(batch.into_payload());
        let mode = self.mode();
        let parts = self.builder.into_plain(one);
        start(parts, UserHandler::new(many), mode)
    }

    /// Starts the consumer with an `async fn(Vec<Message<T>>, &mut Tx) -> anyhow::Result<()>`. The
    /// handler's writes and the keys of all its messages commit together, so each message takes effect
    /// exactly once. A failed batch is rolled back. See [`ConsumerBuilder::start_in_transaction`].
    ///
    /// # Errors
    /// See [`start`](Self::start) and [`ConsumerBuilder::start_in_transaction`].
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start_in_transaction<S: BatchTransactionalStore, E: Into<HandlerError>>(
        self,
        store: S,
        handler: impl for<'a> TransactionalHandler<'a, (), Vec<Message<T>>, S::Transaction, E>,
    ) -> StartConsumer {
        self.start_borrowing(store, handler, ())
    }

    fn mode(&self) -> impl FnOnce(Arc<dyn BatchProcessor>) -> Mode + use<T, C> {
        let Self { size, wait, .. } = *self;
        move |processor| Mode::Batches { size, wait, processor }
    }

    fn start_borrowing<S: BatchTransactionalStore, A: Clone + Send + Sync + 'static, E>(
        self,
        store: S,
        handler: impl for<'a> TransactionalHandler<'a, A, Vec<Message<T>>, S::Transaction, E>,
        state: A,
    ) -> StartConsumer
    where
        E: Into<HandlerError>,
    {
        let one = BorrowingHandler::of(handler.clone(), state.clone(), |message| vec![message]);
        let many = BorrowingHandler::of(handler, state, Message::into_payload);
        let store = self.builder.configure_store(store);
        self.start_with_handlers(store, one, many)
    }

    /// `one` handles a message that runs by itself.
    pub(super) fn start_with_handlers<S: BatchTransactionalStore>(
        self,
        store: Arc<S>,
        one: BorrowingHandler<T, S::Transaction>,
        many: BorrowingHandler<Vec<Message<T>>, S::Transaction>,
    ) -> StartConsumer {
        let mode = self.mode();
        let parts = self.builder.into_transactional(store, one);
        start(parts, many, mode)
    }
}

fn start<T, C, S, H>(
    (mut settings, processor): Parts<T, C, S>,
    handler: H,
    mode: impl FnOnce(Arc<dyn BatchProcessor>) -> Mode,
) -> StartConsumer
where
    T: Send + 'static,
    C: Decode<T>,
    S: BatchStages<T, H> + 'static,
    H: Send + Sync + 'static,
    TypedProcessor<T, C, S>: Processor,
{
    let processor = Arc::new(processor);
    let batches =
        TypedBatchProcessor { processor: Arc::clone(&processor), handler: Arc::new(handler) };
    settings.set_mode(mode(Arc::new(batches)));
    StartConsumer::with_shared(settings, processor)
}

/// A batch builder with shared state. Created by [`BatchBuilder::with_state`].
///
/// Its handlers may return any error that converts into [`HandlerError`], including `anyhow::Error`.
#[must_use = "a consumer does nothing until it is started"]
pub struct BatchWithState<S, T, C = AnyFormat> {
    builder: BatchBuilder<T, C>,
    state: S,
}

impl<S: Clone + Send + Sync + 'static, T: Send + 'static, C: Decode<T>> BatchWithState<S, T, C> {
    /// Starts the consumer with an `async fn(S, Vec<Message<T>>) -> Result<(), E>`.
    ///
    /// # Errors
    /// See [`BatchBuilder::start`].
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start<F, Fut, R, E>(self, handler: F) -> StartConsumer
    where
        F: Fn(S, Vec<Message<T>>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, E>> + Send + 'static,
        R: Into<Ack>,
        E: Into<HandlerError> + 'static,
    {
        let Self { builder, state } = self;
        builder.start(move |messages| handler(state.clone(), messages).err_into())
    }

    /// Starts the consumer with an `async fn(S, Vec<Message<T>>, &mut Tx) -> Result<(), E>`.
    ///
    /// # Errors
    /// See [`BatchBuilder::start_in_transaction`].
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start_in_transaction<D: BatchTransactionalStore, E: Into<HandlerError>>(
        self,
        store: D,
        handler: impl for<'a> TransactionalHandler<'a, (S,), Vec<Message<T>>, D::Transaction, E>,
    ) -> StartConsumer {
        self.builder.start_borrowing(store, handler, (self.state,))
    }
}

impl<T, C> fmt::Debug for BatchBuilder<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchBuilder")
            .field("builder", &self.builder)
            .field("size", &self.size)
            .field("wait", &self.wait)
            .finish()
    }
}

impl<S, T, C> fmt::Debug for BatchWithState<S, T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchWithState").field("builder", &self.builder).finish_non_exhaustive()
    }
}
