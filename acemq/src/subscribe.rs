//! A consumer with its topology and production settings, in one call.

use std::{fmt, future::IntoFuture, time::Duration};

use crate::{
    codec::AnyFormat,
    connection::Client,
    consume::{
        Consumer, ConsumerBuilder, Router, StartConsumer,
        router::{InTransaction, Kind, Plain},
    },
    error::{Conflict, Error, ErrorKind, Result},
    handler::{OnFailure, TransactionalStore},
    retry::RetryPolicy,
    topology::Queue,
    util::BoxFuture,
};

/// The default prefetch of 20 can time out in turn within RabbitMQ's consumer timeout of 30 minutes.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);
const ORDERED_FAILURES: OnFailure = OnFailure::retry_forever(Duration::from_secs(30));

/// Outlasts a restart or failover of a dependency. The backoff is steep because each distinct delay
/// can need its own queue.
fn retry_policy() -> RetryPolicy {
    RetryPolicy::exponential(10, Duration::from_secs(1), Duration::from_secs(120)).multiplier(5.0)
}

/// Applied after the presets, so that it wins even if it was added before `ordered`.
type Override<T> = Box<dyn FnOnce(T) -> T + Send>;

/// Configures a consumer and its queue. Created by [`Client::subscribe`], which lists the presets.
///
/// Await it to start the consumer, or call [`in_transaction`](Self::in_transaction) if the handlers
/// take a transaction.
#[must_use = "nothing starts until this is awaited"]
pub struct Subscribe<S = (), K: Kind = Plain, C = AnyFormat> {
    client: Client,
    name: String,
    router: Router<S, K, C>,
    is_ordered: bool,
    queue: Vec<Override<Queue>>,
    consumer: Vec<Override<ConsumerBuilder<()>>>,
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
        Subscribe {
            client: self.clone(),
            name: queue.into(),
            router,
            is_ordered: false,
            queue: Vec::new(),
            consumer: Vec::new(),
        }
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
        self.is_ordered = true;
        self
    }

    /// Sets how many handlers run concurrently, up to the [prefetch](ConsumerBuilder::prefetch) of
    /// 20. Default 1.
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
        self.queue.push(Box::new(change));
        self
    }

    /// Sets any other consumer option, as in `|consumer| consumer.prefetch(200)`. With
    /// [`declare(false)`](ConsumerBuilder::declare), the queue, exchanges and bindings are not
    /// declared either.
    pub fn consumer(
        mut self,
        change: impl FnOnce(ConsumerBuilder<()>) -> ConsumerBuilder<()> + Send + 'static,
    ) -> Self {
        self.consumer.push(Box::new(change));
        self
    }

    fn presets(&self) -> (Queue, ConsumerBuilder<()>) {
        let queue = Queue::new(&self.name);
        let consumer = self.client.consumer(&self.name).handler_timeout(HANDLER_TIMEOUT);
        if self.is_ordered {
            (queue.ordered(), consumer.ordered_by_key().on_failure(ORDERED_FAILURES))
        } else {
            (queue.quorum_dead_letters(), consumer.retry(retry_policy()))
        }
    }

    fn start(
        self,
        route: impl FnOnce(ConsumerBuilder<()>, Router<S, K, C>) -> StartConsumer,
    ) -> BoxFuture<'static, Result<Consumer>> {
        let (queue, consumer) = self.presets();
        let is_queue_changed = !self.queue.is_empty();
        let queue = self.queue.into_iter().fold(queue, |queue, change| change(queue));
        let mut consumer = self.consumer.into_iter().fold(consumer, |it, change| change(it));
        let settings = &mut consumer.settings;
        if queue.spec.name != *settings.queue {
            settings.fault = Some("`queue` returned a queue with another name; keep the name");
        } else if settings.is_ordered() && !self.is_ordered {
            settings.fault = Some("it has an ordering key but an unordered queue; add `ordered`");
        } else if is_queue_changed && !settings.declares {
            settings.fault = Some("`queue` has no effect with `declare(false)`; remove one");
        }
        let topology = self.router.topology(queue);
        let start = route(consumer, self.router);
        let Self { client, name, .. } = self;
        Box::pin(async move {
            // Checked first, because a queue's arguments cannot be changed once it is declared.
            start.settings.check()?;
            if start.settings.declares {
                client.declare(&topology).await.map_err(|error| explain_conflict(&name, error))?;
            }
            start.await
        })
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
}

impl<S, C: Send + Sync + 'static> IntoFuture for Subscribe<S, Plain, C> {
    type Output = Result<Consumer>;
    type IntoFuture = BoxFuture<'static, Result<Consumer>>;

    fn into_future(self) -> Self::IntoFuture {
        self.start(ConsumerBuilder::route)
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
            .field("is_ordered", &self.is_ordered)
            .finish_non_exhaustive()
    }
}
