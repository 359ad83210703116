//! The consumer builder and its options.

use std::{fmt, sync::Arc, time::Duration};

use super::options::Options;
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    codec::AnyFormat,
    connection::Client,
    consume::failures_queue::key_of_copy,
    error::HandlerError,
    handler::{KeyScope, MakeOrderKey, Message, MessageKey, Next, OnFailure},
    idempotency::{IdempotencyStore, SharedIdempotencyStore},
    rate_limit::RateLimit,
    retry::RetryPolicy,
};

/// Configures a consumer without presets. Created by [`Client::consumer`] or
/// [`Partitions::consumer`](crate::partition::Partitions::consumer). For events, prefer [`Client::subscribe`].
///
/// Set the options in any order, and then [`start`](Self::start) it. The type parameters are inferred: the
/// payload, the codec, the handler's arguments ([`Each`] or [`Batches`]), and the partitions if it has any.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use std::time::Duration;
/// use acemq::{HandlerError, Message, Queue, RetryPolicy, idempotency::MemoryIdempotencyStore};
///
/// #[derive(serde::Deserialize)]
/// struct OrderPlaced {
///     order: String,
/// }
///
/// async fn charge(message: Message<OrderPlaced>) -> Result<(), HandlerError> {
///     println!("charging {}", message.payload().order);
///     Ok(())
/// }
///
/// let mq = acemq::connect("memory://consumer-example").await?;
/// mq.declare_queue(&Queue::new("orders.new").dead_letters()).await?;
/// let consumer = mq
///     .consumer::<OrderPlaced>("orders.new")
///     .prefetch(20)
///     .concurrency(4)
///     .retry(RetryPolicy::exponential(5, Duration::from_secs(1), Duration::from_secs(300)))
///     .idempotent(MemoryIdempotencyStore::new())
///     .start(charge)
///     .await?;
/// // … until the service stops:
/// consumer.close().await?;
/// # mq.close().await
/// # }
/// ```
#[must_use = "a consumer does nothing until it is started"]
pub struct ConsumerBuilder<T, C = AnyFormat, F = Each, Q = ()> {
    pub(crate) options: Options,
    pub(crate) store: Option<SharedIdempotencyStore>,
    pub(crate) key: MessageKey<T>,
    pub(crate) order_key: Option<MakeOrderKey<T>>,
    pub(crate) codec: C,
    feed: F,
    pub(super) queues: Q,
}

/// Marks a builder whose handler takes one message. `S` is `(State,)` after `with_state`.
#[derive(Clone, Copy, Debug)]
pub struct Each<S = ()>(pub(crate) S);

/// Marks a builder whose handler takes a `Vec` of messages. `S` is `(State,)` after `with_state`.
#[derive(Clone, Copy, Debug)]
pub struct Batches<S = ()> {
    pub(crate) size: u16,
    pub(crate) wait: Duration,
    pub(crate) state: S,
}

impl Client {
    /// Creates a consumer builder for an existing queue. By default [`AnyFormat`] decodes each
    /// message into a `T` by its content type; see [`codec`](ConsumerBuilder::codec).
    ///
    /// By default it has no retries and no handler timeout. [`Client::subscribe`] presets both, and
    /// declares the queue.
    pub fn consumer<T>(&self, queue: impl Into<String>) -> ConsumerBuilder<T> {
        ConsumerBuilder {
            options: Options::new(self.clone(), queue.into().into()),
            store: None,
            key: MessageKey::new(KeyScope::Queue),
            order_key: None,
            codec: AnyFormat,
            feed: Each(()),
            queues: (),
        }
    }
}

impl<T, C, F, Q> ConsumerBuilder<T, C, F, Q> {
    /// Sets the maximum number of unacknowledged messages. Default 20, minimum 1. Retries that wait
    /// in the consumer occupy up to a quarter of it.
    ///
    /// Each partition has this prefetch. For an ordered queue or partition, use the same value in every process.
    /// A quorum queue redelivers in requeue order, so a process with a smaller one could reorder messages.
    pub fn prefetch(mut self, count: u16) -> Self {
        self.options.prefetch = Some(count);
        self
    }

    /// Sets how many handlers run concurrently, up to the prefetch. Default 1.
    ///
    /// A higher value than the prefetch logs a warning. If one channel is the bottleneck, start a
    /// [`group`](crate::consume::StartConsumer::group).
    pub fn concurrency(mut self, handlers: usize) -> Self {
        self.options.concurrency = handlers;
        self
    }

    /// Sets the retry policy. The default, [`RetryPolicy::none`], dead-letters a message after one
    /// failed attempt.
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.options.retry = Some(policy);
        self
    }

    /// Retries a failed message in place, and then rejects it, which leaves it to the queue's own
    /// dead-letter exchange. Off by default. The consumer publishes nothing and declares no
    /// dead-letter, parking or delay queue, so it needs only the read permission.
    ///
    /// **A queue without a dead-letter exchange discards a rejected message.** Each reject is logged
    /// with its reason, and counted as a dead letter. A healthy message fails too if its handler
    /// publishes during a long broker alarm, or outlasts the broker's consumer timeout. To reject only
    /// what your code chooses, use `retry_forever` and return [`fatal`](crate::fatal).
    ///
    /// | `on_failure` | after an error, panic or timeout |
    /// |---|---|
    /// | [`skip()`](OnFailure::skip) | rejects the message |
    /// | [`retry_in_place(…).then_skip()`](OnFailure::retry_in_place) | rejects it after the last attempt |
    /// | [`retry_forever(…)`](OnFailure::retry_forever) | retries it until it succeeds, without requeuing it; others run until failing messages fill the prefetch |
    ///
    /// A [`fatal`](crate::fatal) error rejects the message at once, as does whatever would park it,
    /// such as a body or content type that the codec cannot read.
    /// During a shutdown it is requeued instead, and during a store outage it waits. Crashes are not
    /// [counted](Self::crash_limit): rely on a quorum queue's
    /// [delivery limit](crate::Queue::delivery_limit).
    ///
    /// A message keeps its concurrency slot while it is retried in place, or while its key is in progress
    /// elsewhere. A redelivery starts again at the first attempt.
    ///
    /// Under `retry_forever`, health is degraded while a message fails. Each restart, pause or consumer
    /// timeout can count towards the delivery limit meanwhile. The consumer therefore refuses to start on
    /// a quorum queue with a limit but without a dead-letter exchange, unless you add
    /// [`assume_dead_letter_policy`](Self::assume_dead_letter_policy).
    ///
    /// On a subscription, this replaces the preset retries. The [queue](crate::Subscribe::queue) is
    /// declared as usual, and the preset one dead-letters to `{queue}.dlq`. An operator's queue needs no such
    /// queue.
    ///
    /// ```
    /// # async fn example(mq: &acemq::Client) -> acemq::Result<()> {
    /// # async fn charge(_: acemq::Message<String>) -> Result<(), acemq::HandlerError> { Ok(()) }
    /// use std::time::Duration;
    /// use acemq::{Queue, consume::OnFailure};
    ///
    /// mq.declare_queue(&Queue::new("orders").dead_letter_exchange("failures")).await?;
    /// let three_attempts = OnFailure::retry_in_place(3, Duration::from_secs(1)).then_skip();
    /// let consumer = mq.consumer("orders").reject_failures(three_attempts).start(charge).await?;
    /// # consumer.close().await }
    /// ```
    ///
    /// Starting fails with [`ErrorKind::Config`] together with [`retry`](Self::retry),
    /// [`circuit_breaker`](Self::circuit_breaker), [`crash_limit`](Self::crash_limit), batches, shared
    /// transactions, partitions, a pipeline step or a responder. Only an ordered consumer can have a
    /// policy that [stops](OnFailure::stop). With an inbox, a message without an id is rejected, so the
    /// queue needs a dead-letter exchange.
    #[doc(alias = "nack", alias = "basic_reject")]
    pub fn reject_failures(mut self, on_failure: OnFailure) -> Self {
        self.options.rejects = true;
        self.options.on_failure = Some(on_failure);
        self
    }

    /// Deduplicates messages: if the store has confirmed a message's id, it is acknowledged without
    /// running the handler. The key is `queue/id`, so queues can share a store. A message without an
    /// id is parked, unless there is an [`idempotency_key`](Self::idempotency_key).
    ///
    /// If the store fails after the handler has succeeded, the consumer keeps trying to record the id, and
    /// does not run the handler again. If the process is killed in a handler, the redelivered message waits
    /// until the lease expires.
    ///
    /// Concurrent handlers share their calls of the store. A key that another transaction has locked can
    /// therefore delay the others by up to a second.
    #[doc(alias = "deduplicate", alias = "inbox")]
    pub fn idempotent(mut self, store: impl IdempotencyStore) -> Self {
        self.store = Some(SharedIdempotencyStore::new(store));
        self
    }

    /// Deduplicates by a key computed from the message, which also catches duplicates sent under
    /// different ids. The key is prefixed with `queue/`. Applies to
    /// [`idempotent`](Self::idempotent) and transactional consumers.
    ///
    /// If the key is empty or the function panics, the message is dead-lettered. There is no
    /// fallback to the id.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// # let mq = acemq::connect("memory://key-example").await?;
    /// # mq.declare_queue(&acemq::Queue::new("payments")).await?;
    /// let consumer = mq
    ///     .consumer::<String>("payments")
    ///     .idempotent(acemq::idempotency::MemoryIdempotencyStore::new())
    ///     .idempotency_key(|message| message.payload().clone())
    ///     .start(async |_: acemq::Message<String>| Ok(()))
    ///     .await?;
    /// # drop(consumer);
    /// # mq.close().await
    /// # }
    /// ```
    pub fn idempotency_key<K: Into<String>>(
        mut self,
        key: impl Fn(&Message<T>) -> K + Send + Sync + 'static,
    ) -> Self {
        self.key.make = Some(Box::new(move |message| key(message).into()));
        self
    }

    /// Handles messages that have no id. **Such a message takes effect again if it is redelivered.**
    /// By default, a consumer with an inbox parks it. Prefer an
    /// [`idempotency_key`](Self::idempotency_key).
    ///
    /// Starting fails with [`ErrorKind::Config`] if the consumer has no inbox, or has such a key.
    pub fn allow_missing_ids(mut self) -> Self {
        self.options.handling.identity.allows_missing_ids = true;
        self
    }

    /// Uses the bare message id as the idempotency key, so that AceMQ consumers in other languages
    /// can share the queue and its table. A pipeline step with this option gives its output another
    /// id, so that a later step can use the same table.
    pub fn key_shared_with_family(mut self) -> Self {
        self.key.scope = KeyScope::Shared;
        self
    }

    /// Sets how long a message that is in progress elsewhere waits before it is requeued. Default 1
    /// second. A transactional consumer also waits this long, up to 10 seconds, for a competing
    /// transaction. MySQL and MariaDB count that wait in whole seconds.
    pub fn in_progress_wait(mut self, wait: Duration) -> Self {
        self.options.handling.in_progress_wait = wait;
        self
    }

    /// Limits how long a handler may run. On timeout it is cancelled at its next await and the
    /// attempt fails. By default that happens only at the broker's consumer timeout (normally 30
    /// minutes), and health reports a handler as stalled after 1 minute.
    ///
    /// The time that a step's output or a reply waits for a claim-check store or schema registry
    /// does not count. In a transaction, that wait has the same limit again, and uses no attempt.
    /// The same goes for each wait of an outbox's `add` for an ordering key.
    ///
    /// # In a transaction
    ///
    /// A cancelled handler, a frozen process or a vanished host could keep its transaction's locks. The
    /// stores of `acemq_sql` therefore have the database end a transaction that is idle for this limit
    /// plus 5 seconds. A pipeline step gets twice the limit, for the wait described above.
    ///
    /// | | a cancelled handler's statement | a frozen process | a vanished host, without a timeout |
    /// |---|---|---|---|
    /// | PostgreSQL | stops within 250 ms | `idle_in_transaction_session_timeout` | TCP keepalive, 30 s |
    /// | MySQL, MariaDB | is killed from an extra connection | `wait_timeout` | the server's own settings |
    /// | SQLite | is interrupted, if a timeout is set | keeps the write lock | |
    ///
    /// These settings end with the transaction, and a stricter one of yours is kept.
    ///
    /// - PostgreSQL stops the statement through `client_connection_check_interval`. Before version 14, or
    ///   on Windows, it cannot, so the statement keeps its place in the pool until it ends.
    /// - On MySQL and MariaDB, each transaction holds a named lock (`GET_LOCK`) that identifies the session
    ///   to kill. If the server refuses named locks, as some Galera clusters do, transactions work but
    ///   their statements cannot be stopped.
    /// - On SQLite, a timeout replaces the connection's progress handler, and removes it afterwards.
    pub fn handler_timeout(mut self, limit: Duration) -> Self {
        self.options.handling.timeout = Some(limit);
        self
    }

    /// Sets after how many process crashes a message is dead-lettered. Minimum 3, or 5 on a quorum
    /// queue before RabbitMQ 4.3, which counts some of acemq's own returns like crashes.
    ///
    /// By default a message is left alone until it has been redelivered ten times, because deploys
    /// redeliver messages too. It then moves to the tail of the queue and runs by itself, so that
    /// only the one at fault is dead-lettered, after five more crashes. With this option it runs by
    /// itself after two redeliveries. From then on, graceful shutdowns and reconnects do not count.
    /// Set it if the queue's delivery limit is 10 or less.
    ///
    /// For a retry from a delay queue, counting starts only after those first ten or two redeliveries,
    /// because the broker adds the reads of that queue to them.
    ///
    /// On a classic queue, crashes are counted only if you call this, and every restart then moves
    /// the redelivered messages to the tail. Ordered consumers do not count crashes, and
    /// `u32::MAX` turns counting off.
    pub fn crash_limit(mut self, crashes: u32) -> Self {
        self.options.crash_limit = Some(crashes);
        self
    }

    /// Stops consuming after `failures` consecutive transient failures, and probes with one message
    /// every `cooldown` until one succeeds. Off by default. A group shares one breaker.
    ///
    /// While the circuit is open, failed and prefetched messages move to the tail of the queue, which
    /// uses neither an attempt nor the delivery limit. Before that, a message whose last attempt
    /// failed is held for up to `cooldown`. It is dead-lettered unless the circuit opens first.
    ///
    /// Return [`fatal`](crate::fatal) for bad messages: enough transient failures in a row look like
    /// an outage. `failures` must not exceed the prefetch, and the consumer must not be ordered.
    ///
    /// Choose a low threshold for a quiet queue. If too few messages fail within `cooldown`, the circuit
    /// stays closed, and the one that is held is dead-lettered.
    pub fn circuit_breaker(mut self, failures: u16, cooldown: Duration) -> Self {
        self.options.breaker = Some((failures, cooldown));
        self
    }

    /// Limits how often handlers start, in this process or [in all replicas](RateLimit::shared). Off by
    /// default. Messages wait before their idempotency claim and handler timeout begin, and the prefetch
    /// is lowered to one minute's worth of them. Retries in place follow their own delay.
    ///
    /// While a shared limit's store fails, the consumer is [waiting](crate::consume::ConsumerState::Waiting).
    /// It starts nothing, and no message uses an attempt. An ordered consumer keeps its queue meanwhile.
    ///
    /// Every message uses a start, including a duplicate. To count only some, call
    /// [`RateLimit::acquire_within`] in the handler instead. Do the same for a second limit: a consumer that
    /// is given two does not start.
    pub fn rate_limit(mut self, limit: RateLimit) -> Self {
        if self.options.rate_limit.replace(limit).is_some() {
            self.options.fault = Some(
                "`rate_limit` is set twice; keep one, and call `acquire_within` on the other limit \
                 in the handler",
            );
        }
        self
    }

    /// Adds async middleware around this consumer's handler. The first one added is the outermost.
    /// It runs for each attempt, inside the idempotency claim, transaction and handler timeout.
    ///
    /// Its error counts as the handler's. If it returns `Ok` although the handler failed or did not
    /// run, the message is acknowledged and any transaction is rolled back.
    ///
    /// ```
    /// # async fn example(mq: &acemq::Client) -> acemq::Result<()> {
    /// # async fn charge(_: acemq::Message<String>) -> Result<(), acemq::HandlerError> { Ok(()) }
    /// use acemq::HandlerError;
    ///
    /// let consumer = mq
    ///     .consumer("orders")
    ///     .layer(async |message, next| match message.header("tenant") {
    ///         Some(_) => next.run().await,
    ///         None => Err(acemq::fatal("the tenant is missing").into()),
    ///     })
    ///     .start(charge)
    ///     .await?;
    /// # consumer.close().await }
    /// ```
    pub fn layer<L, Fut>(mut self, middleware: L) -> Self
    where
        L: Fn(Message<()>, Next) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.options
            .handling
            .middleware
            .push(Arc::new(move |message, next| Box::pin(middleware(message, next))));
        self
    }

    /// Consumes a classic queue exclusively: starting fails if it has another consumer. Quorum
    /// queues ignore this. For those, and for failover, declare the queue with
    /// [`single_active_consumer`](crate::Queue::single_active_consumer).
    pub fn exclusive(mut self) -> Self {
        self.options.exclusive = true;
        self
    }

    /// Whether to declare the dead-letter, parking and delay queues at start. Default `true`. If the broker
    /// refuses that, the consumer uses the existing ones, and fails with [`ErrorKind::Refused`] and a list
    /// of those that are missing. So only a user who may not bind either needs `false`.
    ///
    /// With `false`, starting checks that the retry policy's delay queues exist. If a quorum delay
    /// queue is missing, its classic counterpart is used with a warning. If both are missing,
    /// starting fails with [`ErrorKind::NotFound`]. Short retries cannot overflow to delay queues
    /// then, so they can fill the prefetch. A missing dead-letter or parking queue logs a warning.
    ///
    /// With `true`, existing dead-letter and delay queues are used whatever their type. Starting fails
    /// with [`ErrorKind::Conflict`] only if one is transient or auto-delete, or if a delay queue has
    /// another TTL or target. One that is deleted later is declared again. A subscription warns if it
    /// would leave such queues behind, because its own queue is exclusive, auto-delete or expiring.
    ///
    /// While the node of a classic dead-letter queue is down, the consumer starts with a warning. If the
    /// broker does not answer for that queue at all, the start times out, and a reconnect takes the
    /// connect timeout longer. Start again, or pass `false`. Quorum dead-letter queues avoid the
    /// problem.
    pub fn declare(mut self, declare: bool) -> Self {
        self.options.declares = declare;
        self
    }

    /// Sets the codec, which determines the accepted content types. Default [`AnyFormat`].
    pub fn codec<D>(self, codec: D) -> ConsumerBuilder<T, D, F, Q> {
        let Self { options, store, key, order_key, feed, queues, .. } = self;
        ConsumerBuilder { options, store, key, order_key, codec, feed, queues }
    }

    /// Replaces the feed with `new`, and returns the old one.
    pub(crate) fn replace_feed<G>(self, new: G) -> (F, ConsumerBuilder<T, C, G, Q>) {
        let Self { options, store, key, order_key, codec, feed, queues } = self;
        (feed, ConsumerBuilder { options, store, key, order_key, codec, feed: new, queues })
    }

    pub(crate) fn on_queues<R>(self, queues: R) -> ConsumerBuilder<T, C, F, R> {
        let Self { options, store, key, order_key, codec, feed, .. } = self;
        ConsumerBuilder { options, store, key, order_key, codec, feed, queues }
    }
}

impl<C> ConsumerBuilder<(), C> {
    /// Takes the settings that the consumer of `{queue}.failures` shares with that of `queue`.
    pub(crate) fn for_failures_of(mut self, source: &mut Self) -> Self {
        self.options.declares = source.options.declares;
        self.options.handling.timeout = source.options.handling.timeout;
        self.options.handling.identity.allows_missing_ids =
            source.options.handling.identity.allows_missing_ids;
        // With a higher limit, a copy would keep crashing the process beside the source's suspects.
        self.options.crash_limit = source.options.crash_limit.filter(|limit| *limit != u32::MAX);
        self.store.clone_from(&source.store);
        self.key.scope = KeyScope::Replay;
        if let Some(make) = source.key.make.take() {
            let make = Arc::new(make);
            let shared = Arc::clone(&make);
            source.key.make = Some(Box::new(move |message| shared(message)));
            self.key.make = Some(Box::new(move |copy| key_of_copy(copy, &**make)));
        }
        self
    }

    /// The same settings for a payload type that the user's key functions cannot see.
    pub(crate) fn without_payload<T>(self) -> ConsumerBuilder<T, C> {
        let Self { mut options, store, key, order_key, codec, feed, queues } = self;
        if order_key.is_some() {
            options.fault = Some(
                "a router cannot be `ordered_by` payload; use `ordered_by_key` or `ordered_by_header`",
            );
        }
        let mut keyed = MessageKey::new(key.scope);
        keyed.events = Arc::clone(&options.handling.identity.events);
        if let Some(make) = key.make {
            keyed.make = Some(Box::new(move |message| make(&Message::new((), message.received()))));
        }
        ConsumerBuilder { options, store, key: keyed, order_key: None, codec, feed, queues }
    }
}

impl<T, C, F, Q> fmt::Debug for ConsumerBuilder<T, C, F, Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerBuilder")
            .field("queue", &self.options.queue)
            .field("prefetch", &self.options.prefetch())
            .field("concurrency", &self.options.concurrency)
            .field("retry", &self.options.retry)
            .finish_non_exhaustive()
    }
}
