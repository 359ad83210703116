//! A consumer with its topology and production settings, in one call.

use std::{
    fmt,
    future::IntoFuture,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use crate::{
    codec::AnyFormat,
    connection::Client,
    consume::{
        Consumer, ConsumerBuilder, Presets, Router, StartConsumer,
        router::{InTransaction, Kind, Plain},
    },
    error::{Conflict, Error, ErrorKind, Result},
    handler::{BatchTransactionalStore, OnFailure, TransactionalStore},
    retry::RetryPolicy,
    topology::{Queue, Topology},
    util::BoxFuture,
};

/// Configures a consumer and its queue. Created by [`Client::subscribe`], which lists the presets.
///
/// Await it to start the consumer, or call [`in_transaction`](Self::in_transaction) if the handlers
/// take a transaction.
#[must_use = "nothing starts until this is awaited"]
pub struct Subscribe<S = (), K: Kind = Plain, C = AnyFormat> {
    pub(crate) client: Client,
    pub(crate) name: String,
    router: Router<S, K, C>,
    presets: Presets,
}

impl Client {
    /// Declares `queue`, binds it to the router's [events](crate::Event) and consumes it, with
    /// settings for production.
    ///
    /// | preset | value | change it with |
    /// |---|---|---|
    /// | queue | quorum, with [quorum dead letters](Queue::quorum_dead_letters) | [`queue`](Subscribe::queue) |
    /// | retries | 10 attempts, after 1, 5 and 25 seconds and then every 2 minutes | [`retry`](Subscribe::retry) |
    /// | handler timeout | 60 seconds | [`handler_timeout`](Subscribe::handler_timeout) |
    ///
    /// A well-formed message of an unknown type or shape may come from a newer release. It is retried
    /// like a failure, with degraded health, and parked after its last attempt. A malformed body is
    /// parked at once.
    ///
    /// Everything else has the defaults of [`consumer`](Self::consumer). A type that was added with
    /// [`Router::on`] has no exchange, so bind it yourself or send it directly to the queue.
    ///
    /// ```
    /// use acemq::{Event, Message, consume::Router};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct OrderPlaced(String);
    ///
    /// impl Event for OrderPlaced {
    ///     const EXCHANGE: &str = "orders";
    ///     const TYPE: &str = "order.placed";
    /// }
    ///
    /// async fn bill(order: Message<OrderPlaced>) -> anyhow::Result<()> {
    ///     println!("billing {}", order.payload().0);
    ///     Ok(())
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// let mq = acemq::connect("memory://subscribe-example").await?;
    /// let consumer = mq.subscribe("billing", Router::new().on_event(bill)).await?;
    /// mq.send(&OrderPlaced("o-1".to_owned())).await?;
    /// # consumer.close().await?;
    /// # mq.close().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// * [`ErrorKind::Config`] for invalid settings. Nothing is declared.
    /// * [`ErrorKind::Conflict`] if the queue or an exchange exists with other arguments. It is left
    ///   unchanged, and the error says how to proceed.
    /// * The errors of [`declare`](Self::declare) and [`ConsumerBuilder::start`].
    ///
    /// # Cancellation
    /// Dropping the future cancels the start. Objects already declared remain.
    pub fn subscribe<S, K: Kind, C>(
        &self,
        queue: impl Into<String>,
        router: Router<S, K, C>,
    ) -> Subscribe<S, K, C> {
        Subscribe { client: self.clone(), name: queue.into(), router, presets: Presets::default() }
    }
}

impl<S, K: Kind, C> Subscribe<S, K, C> {
    /// Handles events with the same [ordering key](crate::Event::ordering_key) in queue order, however
    /// many replicas run.
    ///
    /// This declares an [ordered queue](Queue::ordered) and consumes it
    /// [by key](ConsumerBuilder::ordered_by_key). Instead of following a retry policy, a failed
    /// message is [retried in place](OnFailure::retry_forever) until it succeeds, at most 30 seconds
    /// apart. A fatal error still dead-letters it.
    ///
    /// If the events come from an outbox, its relay needs
    /// [`PerOrderingKey`](crate::outbox::RelayOrder::PerOrderingKey).
    pub fn ordered(mut self) -> Self {
        self.presets.is_ordered = true;
        self
    }

    /// Sets how many handlers run concurrently. Default 1.
    ///
    /// Above 20, it also raises the default [prefetch](ConsumerBuilder::prefetch). The replicas of an
    /// [ordered](Self::ordered) queue must agree on the prefetch, so there it only logs a warning.
    pub fn concurrency(self, handlers: usize) -> Self {
        self.consumer(move |consumer| consumer.concurrency(handlers))
    }

    /// Replaces the retry policy. An [`ordered`](Self::ordered) consumer cannot have one.
    pub fn retry(self, policy: RetryPolicy) -> Self {
        self.consumer(|consumer| consumer.retry(policy))
    }

    /// Replaces the failure policy of an [`ordered`](Self::ordered) consumer.
    pub fn on_failure(self, on_failure: OnFailure) -> Self {
        self.consumer(move |consumer| consumer.on_failure(on_failure))
    }

    /// Replaces the [handler timeout](ConsumerBuilder::handler_timeout) of 60 seconds.
    pub fn handler_timeout(self, limit: Duration) -> Self {
        self.consumer(move |consumer| consumer.handler_timeout(limit))
    }

    /// Changes the queue's declaration. `change` receives the preset: add to it, as in
    /// `|queue| queue.max_length(10_000)`, or return another [`Queue`] of the same name.
    pub fn queue(mut self, change: impl FnOnce(Queue) -> Queue + Send + 'static) -> Self {
        self.presets.queue.push(Box::new(change));
        self
    }

    /// Sets any other consumer option, as in `|consumer| consumer.prefetch(200)`. With
    /// [`declare(false)`](ConsumerBuilder::declare), the queue, exchanges and bindings are not
    /// declared either.
    pub fn consumer(
        mut self,
        change: impl FnOnce(ConsumerBuilder<()>) -> ConsumerBuilder<()> + Send + 'static,
    ) -> Self {
        self.presets.consumer.push(Box::new(change));
        self
    }

    fn start(
        self,
        route: impl FnOnce(ConsumerBuilder<()>, Router<S, K, C>) -> StartConsumer,
    ) -> BoxFuture<'static, Result<Consumer>> {
        let prepared = self.prepare(route);
        Box::pin(async move {
            prepared.declare().await?;
            prepared.start.await
        })
    }

    pub(crate) fn prepare(
        self,
        route: impl FnOnce(ConsumerBuilder<()>, Router<S, K, C>) -> StartConsumer,
    ) -> Prepared {
        let (queue, consumer) = self.presets.build(&self.client, &self.name);
        let topology = self.router.topology(queue.clone());
        Prepared { client: self.client, queue, topology, start: route(consumer, self.router) }
    }
}

/// A subscription with its presets and overrides applied.
pub(crate) struct Prepared {
    client: Client,
    pub(crate) queue: Queue,
    topology: Topology,
    pub(crate) start: StartConsumer,
}

impl Prepared {
    pub(crate) async fn declare(&self) -> Result<()> {
        let settings = &self.start.settings;
        // Checked first, because a queue's arguments cannot be changed once it is declared.
        settings.check()?;
        if settings.declares {
            let declared = self.client.declare(&self.topology).await;
            declared.map_err(|error| explain_conflict(&settings.queue, error))?;
        }
        Ok(())
    }
}

impl<S, X: 'static, C: Send + Sync + 'static> Subscribe<S, InTransaction<X>, C> {
    /// Starts the consumer with each handler [in a transaction](ConsumerBuilder::start_in_transaction)
    /// of `inbox`, such as `acemq_sql::SqlIdempotency`. Its writes take effect exactly once.
    ///
    /// # Errors
    /// See [`Client::subscribe`] and [`ConsumerBuilder::start_in_transaction`].
    ///
    /// # Cancellation
    /// Dropping the future cancels the start. Objects already declared remain.
    pub fn in_transaction(
        self,
        inbox: impl TransactionalStore<Transaction = X>,
    ) -> impl Future<Output = Result<Consumer>> + Send + 'static {
        self.start(|consumer, router| consumer.route_in_transaction(inbox, router))
    }

    /// Like [`in_transaction`](Self::in_transaction), but up to 32 messages that are already waiting
    /// share a transaction, which is faster under a backlog. Their handlers run in turn. If one does
    /// not succeed, the transaction rolls back and each runs alone; only that run uses an attempt.
    ///
    /// On PostgreSQL, a batch commits only if each handler took less than 20 ms, and message types
    /// with slower handlers run alone. MySQL and MariaDB share nothing: the start logs a warning,
    /// and each message gets its own transaction.
    ///
    /// Handlers must use only the transaction. Another connection does not see the writes of the
    /// batch's earlier messages, and waits for their locks.
    ///
    /// These still span a batch:
    /// - An effect outside the transaction repeats when the batch fails.
    /// - `SET LOCAL`, `now()`, temporary tables, deferred constraints and locks apply to all its
    ///   messages. Do not share transactions under row-level security.
    ///
    /// [`Faults::batches`](crate::testing::Faults::batches) lets a test find out.
    ///
    /// The default [prefetch](ConsumerBuilder::prefetch) becomes `26 × concurrency`, unless the
    /// subscription is [`ordered`](Self::ordered). Messages with the same ordering key never share.
    ///
    /// # The time limit
    ///
    /// A batch holds the locks of all its messages, so it could deadlock where single messages
    /// cannot. On PostgreSQL it therefore waits at most 20 ms for a lock. A handler or trigger
    /// might catch that error, so a batch commits only if each handler took less than 20 ms,
    /// including its check. The commit itself uses your own `lock_timeout`.
    ///
    /// After a slower handler, messages of its type run alone, until one of them takes less than
    /// 10 ms. Other types keep sharing.
    ///
    /// Catch an SQL error only inside a savepoint. If a handler ignores the lock error and then
    /// ignores a failed nested transaction too, sqlx and SeaORM send a `ROLLBACK`. Its message can
    /// then be dead-lettered, although it would have succeeded alone.
    ///
    /// # Errors
    /// See [`in_transaction`](Self::in_transaction). Also [`ErrorKind::Config`] with a
    /// [`rate_limit`](ConsumerBuilder::rate_limit) or a prefetch of 1.
    ///
    /// # Cancellation
    /// Dropping the future cancels the start. Objects already declared remain.
    pub fn in_shared_transaction(
        self,
        inbox: impl BatchTransactionalStore<Transaction = X>,
    ) -> impl Future<Output = Result<Consumer>> + Send + 'static {
        self.start(|consumer, router| consumer.route_in_shared_transaction(inbox, router))
    }
}

impl<S, C: Send + Sync + 'static> IntoFuture for Subscribe<S, Plain, C> {
    type Output = Result<Consumer>;
    type IntoFuture = BoxFuture<'static, Result<Consumer>>;

    fn into_future(self) -> Self::IntoFuture {
        self.start(ConsumerBuilder::route)
    }
}

/// No type implements this. It makes the compiler name the missing call, instead of only advising to
/// remove the `.await`, which would start nothing.
#[diagnostic::on_unimplemented(
    message = "this subscription's handlers take a transaction, but it has no inbox",
    label = "add `.in_transaction(inbox)` before `.await`",
    note = "an inbox is a store such as `acemq_sql::PostgresIdempotency`"
)]
pub trait StartsWithoutInbox<X> {}

// `Future`, because the compiler reports an unmet bound only if a single `IntoFuture` could apply.
#[doc(hidden)]
impl<S, X: 'static, C> Future for Subscribe<S, InTransaction<X>, C>
where
    (): StartsWithoutInbox<X>,
{
    type Output = Result<Consumer>;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Pending
    }
}

/// The usual advice is to change the declaration, which a caller of `subscribe` has not written.
fn explain_conflict(queue: &str, error: Error) -> Error {
    let Some(conflict @ Conflict { argument, declared, existing }) = error.conflict() else {
        return error;
    };
    let explained = |object: &str, advice: &str| {
        let text = format!(
            "cannot subscribe to {queue:?}: {object} exists with {argument} {existing} instead of \
             {declared}; {advice}"
        );
        Error::new(ErrorKind::Conflict, text).with_conflict(conflict.clone())
    };
    if error.queue() == Some(queue) {
        let advice = format!(
            "RabbitMQ cannot change a queue's arguments, so either repeat its declaration with \
             `.queue(|_| Queue::new({queue:?})…)`, or stop its publishers, let it drain and delete it"
        );
        explained("the queue", &advice).with_queue(queue)
    } else if let Some(exchange) = error.exchange() {
        let advice = "add its handlers with `on` instead of `on_event`, and bind the queue with \
                      `Topology::bind`";
        explained(&format!("exchange {exchange:?}"), advice).with_exchange(exchange)
    } else {
        error
    }
}

impl<S, K: Kind, C> fmt::Debug for Subscribe<S, K, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscribe")
            .field("queue", &self.name)
            .field("router", &self.router)
            .field("is_ordered", &self.presets.is_ordered)
            .finish_non_exhaustive()
    }
}
