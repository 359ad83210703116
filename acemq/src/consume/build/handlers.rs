//! The handlers that a builder accepts. Each call here erases the user's types.

use std::{convert::identity, sync::Arc, time::Duration};

use futures_util::TryFutureExt as _;

use super::{
    builder::{Batches, ConsumerBuilder, Each},
    convert::StartConsumer,
    options::Options,
};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    codec::{Decode, check_reader},
    consume::run::Feed,
    error::HandlerError,
    handler::{
        Ack, BatchTransactionalStore, BorrowingHandler, InTurn, Invoke, Message, MessageKey,
        PlainStages, Processor, SharedTransactionalStore, TransactionalHandler,
        TransactionalStages, TransactionalStore, TypedBatchProcessor, TypedProcessor, UserHandler,
    },
    idempotency::SharedIdempotencyStore,
};

/// A consumer, and its processor before its types were erased, for the batches to share.
type Typed<T, C, S, Q> = (StartConsumer<Q>, Arc<TypedProcessor<T, C, S>>);

impl<T, C, Q> ConsumerBuilder<T, C, Each, Q> {
    /// Passes a clone of `state` to each handler call as its first argument.
    /// The handler may then return any error that converts into [`HandlerError`], including `anyhow::Error`.
    ///
    /// ```
    /// use std::sync::{Arc, atomic::{AtomicU64, Ordering}};
    /// use acemq::{Client, Consumer, Message};
    ///
    /// async fn add(total: Arc<AtomicU64>, message: Message<String>) -> anyhow::Result<()> {
    ///     total.fetch_add(message.payload().parse()?, Ordering::Relaxed);
    ///     Ok(())
    /// }
    ///
    /// async fn start(mq: &Client, total: Arc<AtomicU64>) -> acemq::Result<Consumer> {
    ///     mq.consumer("payments").concurrency(4).with_state(total).start(add).await
    /// }
    /// ```
    pub fn with_state<S: Clone + Send + Sync + 'static>(
        self,
        state: S,
    ) -> ConsumerBuilder<T, C, Each<(S,)>, Q> {
        self.replace_feed(Each((state,))).1
    }
}

impl<T, C, S, Q> ConsumerBuilder<T, C, Each<S>, Q> {
    /// Passes up to `size` messages to each handler call.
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
    /// The handler can name the messages that failed with [`failed_items`](crate::failed_items). Its
    /// [`snooze`](crate::snooze) or [`retry_after`](crate::retry_after) delays the whole batch, whose
    /// messages then form batches again. After any other failure, it is called again for each message by
    /// itself, and only a failure of that call uses an attempt. Retries also run by themselves.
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
    pub fn batch(self, size: u16, wait: Duration) -> ConsumerBuilder<T, C, Batches<S>, Q> {
        let (Each(state), builder) = self.replace_feed(());
        builder.replace_feed(Batches { size, wait, state }).1
    }
}

impl<T, C, Q> ConsumerBuilder<T, C, Batches, Q> {
    /// Passes a clone of `state` to each call of the batch handler as its first argument.
    pub fn with_state<S: Clone + Send + Sync + 'static>(
        self,
        state: S,
    ) -> ConsumerBuilder<T, C, Batches<(S,)>, Q> {
        let (Batches { size, wait, .. }, builder) = self.replace_feed(());
        builder.replace_feed(Batches { size, wait, state: (state,) }).1
    }
}

impl<T: Send + 'static, C: Decode<T>, Q> ConsumerBuilder<T, C, Each, Q> {
    /// Starts the consumer. Resolves once the broker accepts the subscription. Call
    /// [`group`](StartConsumer::group) before awaiting to start a resizable group.
    ///
    /// The handler is an `async fn(Message<T>) -> Result<(), HandlerError>` or a closure. See also
    /// [`with_state`](Self::with_state) and [`batch`](Self::batch). An error, panic or timeout fails
    /// only that message. Move blocking or CPU-bound work to
    /// [`spawn_blocking`](crate::spawn_blocking), or it holds up other tasks.
    ///
    /// Each handler runs in a `consume` tracing span that records the queue, message id, type,
    /// attempt and outcome.
    ///
    /// A handler [with state](Self::with_state) can return any error, and so can one that you wrap in
    /// `acemq::try_fn`. To park a message, return `Ok(Ack::park(reason))`. If the queue holds several
    /// types or versions of a message, tell them apart with the codec `ByType`.
    ///
    /// # Errors
    /// * [`ErrorKind::NotFound`] if the queue or a required delay queue does not exist.
    /// * [`ErrorKind::Conflict`] if a dead-letter or delay queue has incompatible settings.
    /// * [`ErrorKind::Config`] for invalid settings, or a queue that does not suit them.
    /// * [`ErrorKind::Refused`] or a connection error.
    /// * The store's error if it is permanent, such as a missing table. If the store is only
    ///   unavailable, the consumer starts and holds its messages.
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start<F, Fut, R>(self, handler: F) -> StartConsumer<Q>
    where
        F: Fn(Message<T>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
        R: Into<Ack>,
    {
        self.start_invoking(UserHandler::new(handler))
    }
}

impl<T: Send + 'static, C: Decode<T>, S: Clone + Send + Sync + 'static, Q>
    ConsumerBuilder<T, C, Each<(S,)>, Q>
{
    /// Starts the consumer with an `async fn(S, Message<T>) -> Result<(), E>`.
    ///
    /// # Errors
    /// Those of a consumer without state.
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start<F, Fut, R, E>(self, handler: F) -> StartConsumer<Q>
    where
        F: Fn(S, Message<T>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, E>> + Send + 'static,
        R: Into<Ack>,
        E: Into<HandlerError> + 'static,
    {
        let (Each((state,)), builder) = self.replace_feed(Each(()));
        builder.start(move |message| handler(state.clone(), message).err_into())
    }
}

impl<T: Send + 'static, C: Decode<T>, S: Clone + Send + Sync + 'static, Q>
    ConsumerBuilder<T, C, Each<S>, Q>
{
    /// Starts a consumer that commits the handler's writes and the idempotency record in one
    /// transaction. Each message takes effect exactly once in that database, even across crashes.
    /// Pass `acemq_sql::SqlIdempotency` or your own [`TransactionalStore`].
    ///
    /// The handler is an `async fn(Message<T>, &mut Tx) -> anyhow::Result<()>`, or has any other
    /// error that converts into [`HandlerError`]. After [`with_state`](Self::with_state), it takes the state first.
    /// `Ok` commits the transaction, including any outbox
    /// records, and then acknowledges the message. An error, panic or timeout rolls it back and
    /// applies the retry policy; [`fatal`](crate::fatal) dead-letters the message.
    ///
    /// After a deadlock, serialization failure, lock timeout or lost transaction, the handler reruns
    /// immediately, up to five runs. Side effects outside the transaction must therefore be
    /// idempotent, and a direct send fails unless it is [`outside_transaction`](crate::outside_transaction).
    /// Five lost transactions fail the attempt; otherwise the message is deferred and
    /// uses none. While the database is unavailable, messages wait as with
    /// [`idempotent`](Self::idempotent). If a commit's outcome is unknown, the stored key decides
    /// whether the handler runs again.
    ///
    /// Each running handler holds a connection. Make the pool larger than the
    /// [`concurrency`](Self::concurrency), or handlers wait for one. Set a
    /// [`handler_timeout`](Self::handler_timeout), so that the database can end the transactions of
    /// a frozen process.
    ///
    /// # Errors
    /// See [`start`](Self::start). Also [`ErrorKind::Config`] if combined with
    /// [`idempotent`](Self::idempotent), which the transaction replaces.
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start_in_transaction<D: TransactionalStore, E: Into<HandlerError>>(
        self,
        store: D,
        handler: impl for<'a> TransactionalHandler<'a, S, Message<T>, D::Transaction, E>,
    ) -> StartConsumer<Q> {
        let store = self.options.configure_store(store);
        let (Each(state), builder) = self.replace_feed(Each(()));
        builder.start_borrowing(store, BorrowingHandler::of(handler, state, identity))
    }
}

impl<T: Send + 'static, C: Decode<T>, Q> ConsumerBuilder<T, C, Batches, Q> {
    /// Starts the consumer with an `async fn(Vec<Message<T>>) -> Result<(), HandlerError>`. Success
    /// acknowledges every message. A panic, a timeout, any [`Ack`] but `accept`, and any error but
    /// [`failed_items`](crate::failed_items) or a wait fail the batch.
    ///
    /// The messages of a failed batch are handled again, even with
    /// [`idempotent`](ConsumerBuilder::idempotent). The handler must therefore take effect
    /// atomically or tolerate repeats.
    ///
    /// # Errors
    /// Those of a consumer without batches. Also [`ErrorKind::Config`] if the
    /// size is 0 or above the prefetch, or if the consumer has a [`layer`](ConsumerBuilder::layer).
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start<F, Fut, R>(self, handler: F) -> StartConsumer<Q>
    where
        F: Fn(Vec<Message<T>>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError>> + Send + 'static,
        R: Into<Ack>,
    {
        let handler = Arc::new(handler);
        let shared = Arc::clone(&handler);
        let one = UserHandler::new(move |message: Message<T>| shared(vec![message]));
        let many =
            UserHandler::new(move |batch: Message<Vec<Message<T>>>| handler(batch.into_payload()));
        let (Batches { size, wait, .. }, builder) = self.replace_feed(Each(()));
        let (mut start, processor) = builder.plain(one);
        let processor = Arc::new(TypedBatchProcessor { processor, handler: Arc::new(many) });
        start.options.feed = Feed::Batches { size, wait, processor };
        start
    }
}

impl<T: Send + 'static, C: Decode<T>, S: Clone + Send + Sync + 'static, Q>
    ConsumerBuilder<T, C, Batches<(S,)>, Q>
{
    /// Starts the consumer with an `async fn(S, Vec<Message<T>>) -> Result<(), E>`.
    ///
    /// # Errors
    /// Those of a batch consumer without state.
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start<F, Fut, R, E>(self, handler: F) -> StartConsumer<Q>
    where
        F: Fn(S, Vec<Message<T>>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, E>> + Send + 'static,
        R: Into<Ack>,
        E: Into<HandlerError> + 'static,
    {
        let (Batches { size, wait, state: (state,) }, builder) = self.replace_feed(Each(()));
        builder.batch(size, wait).start(move |messages| handler(state.clone(), messages).err_into())
    }
}

impl<T: Send + 'static, C: Decode<T>, S: Clone + Send + Sync + 'static, Q>
    ConsumerBuilder<T, C, Batches<S>, Q>
{
    /// Starts the consumer with an `async fn(Vec<Message<T>>, &mut Tx) -> anyhow::Result<()>`. The
    /// handler's writes and the keys of all its messages commit together, so each message takes effect
    /// exactly once. A failed batch is rolled back.
    ///
    /// # Errors
    /// Those of a batch consumer, and those of a transaction without batches.
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn start_in_transaction<D: BatchTransactionalStore, E: Into<HandlerError>>(
        self,
        store: D,
        handler: impl for<'a> TransactionalHandler<'a, S, Vec<Message<T>>, D::Transaction, E>,
    ) -> StartConsumer<Q> {
        let store = self.options.configure_store(store);
        let (Batches { size, wait, state }, builder) = self.replace_feed(Each(()));
        let one = BorrowingHandler::of(handler.clone(), state.clone(), |message| vec![message]);
        let many = BorrowingHandler::of(handler, state, Message::into_payload);
        builder.start_borrowing_batches(Batches { size, wait, state: () }, store, one, many)
    }
}

/// The starts for handlers that acemq has wrapped. Each store is [configured](Options::configure_store).
impl<T: Send + 'static, C: Decode<T>, Q> ConsumerBuilder<T, C, Each, Q> {
    pub(crate) fn start_invoking(self, handler: impl Invoke<T> + 'static) -> StartConsumer<Q> {
        self.plain(handler).0
    }

    pub(crate) fn start_borrowing<D: TransactionalStore>(
        self,
        store: Arc<D>,
        handler: BorrowingHandler<T, D::Transaction>,
    ) -> StartConsumer<Q> {
        self.transactional(store, handler).0
    }

    /// `one` handles a message that runs by itself.
    pub(crate) fn start_borrowing_batches<D: BatchTransactionalStore>(
        self,
        Batches { size, wait, .. }: Batches,
        store: Arc<D>,
        one: BorrowingHandler<T, D::Transaction>,
        many: BorrowingHandler<Vec<Message<T>>, D::Transaction>,
    ) -> StartConsumer<Q> {
        let (mut start, processor) = self.transactional(store, one);
        let processor = Arc::new(TypedBatchProcessor { processor, handler: Arc::new(many) });
        start.options.feed = Feed::Batches { size, wait, processor };
        start
    }

    /// Like [`start_borrowing`](Self::start_borrowing), but waiting messages share a transaction.
    pub(crate) fn start_sharing<D: SharedTransactionalStore>(
        self,
        store: Arc<D>,
        handler: BorrowingHandler<T, D::Transaction>,
    ) -> StartConsumer<Q> {
        let can_share = store.can_share();
        let (mut start, processor) = self.transactional(store, handler);
        if can_share {
            let processor = TypedBatchProcessor { processor, handler: Arc::new(InTurn) };
            start.options.feed = Feed::SharedTransactions(Arc::new(processor));
        } else {
            tracing::warn!(
                queue = %start.options.queue,
                "this store or its database cannot share transactions, so each message gets its own; \
                 use `in_transaction`"
            );
        }
        start
    }

    fn plain<H: Invoke<T> + 'static>(mut self, handler: H) -> Typed<T, C, PlainStages<T, H>, Q> {
        let (options, has_key) = (&mut self.options, self.key.make.is_some());
        options.handling.identity.needs_ids |= self.store.is_some() && !has_key;
        options.fault = match (&options.feed, &self.store) {
            (Feed::Pull(_), Some(_)) => Some(
                "`deliveries` cannot be combined with `idempotent`, because a crash would leave every \
                 prefetched message leased; use a handler",
            ),
            (Feed::Pull(_), None) if has_key => Some(
                "`deliveries` cannot be combined with `idempotency_key`, which needs an idempotent \
                 consumer; use a handler",
            ),
            (_, None) if has_key => {
                Some("`idempotency_key` is set but there is no idempotency store; add `idempotent`")
            }
            _ => options.fault,
        };
        self.erase(|key, store| PlainStages::new(handler, key, store))
    }

    fn transactional<D: TransactionalStore>(
        mut self,
        store: Arc<D>,
        handler: BorrowingHandler<T, D::Transaction>,
    ) -> Typed<T, C, TransactionalStages<T, D>, Q> {
        if self.store.is_some() {
            self.options.fault = Some(
                "it is both idempotent and transactional; remove `idempotent`, because the \
                 transaction already deduplicates",
            );
        }
        self.options.handling.identity.needs_ids |= self.key.make.is_none();
        self.erase(|key, _| TransactionalStages { key, store, handler })
    }

    fn erase<S: 'static>(
        self,
        stages: impl FnOnce(MessageKey<T>, Option<SharedIdempotencyStore>) -> S,
    ) -> Typed<T, C, S, Q>
    where
        TypedProcessor<T, C, S>: Processor,
    {
        let Self { options, store, key, order_key, codec, queues, .. } = self;
        check_reader(&options.client.options().event_codecs, &options.queue, &codec);
        let typed = Arc::new(TypedProcessor { codec, stages: stages(key, store), order_key });
        (StartConsumer { options, processor: Arc::clone(&typed) as _, queues }, typed)
    }
}

impl Options {
    /// Tells the store of the handler timeout, which it cannot learn once consumers share it.
    pub(crate) fn configure_store<D: TransactionalStore>(&self, mut store: D) -> Arc<D> {
        if let Some(timeout) = self.handling.timeout {
            let spans = if self.stores_outputs { 2 } else { 1 };
            store.set_handler_timeout(timeout.saturating_mul(spans));
        }
        Arc::new(store)
    }
}
