//! A subscription whose handlers take batches.

use std::{
    fmt,
    future::IntoFuture,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use super::{StartsWithoutInbox, Subscribe};
use crate::{
    codec::AnyFormat,
    consume::{
        Consumer,
        router::{InTransaction, Kind, Plain},
    },
    error::Result,
    handler::BatchTransactionalStore,
    util::BoxFuture,
};
#[cfg(doc)]
use crate::{connection::Client, consume::ConsumerBuilder, error::ErrorKind};

/// A subscription with batches. Created by [`Subscribe::batch`].
///
/// Await it to start the consumer, or call [`in_transaction`](Self::in_transaction) if the handlers
/// take a transaction.
#[must_use = "nothing starts until this is awaited"]
pub struct SubscribeBatches<S = (), K: Kind = Plain, C = AnyFormat> {
    subscribe: Subscribe<S, K, C>,
    fill: (u16, Duration),
}

impl<S, K: Kind, C> Subscribe<S, K, C> {
    /// Passes up to `size` messages to each call of a handler, which takes a `Vec<Message<E>>`. A free
    /// handler waits up to `wait` for its batch to fill. Call this after the other options.
    ///
    /// ```
    /// use std::time::Duration;
    /// use acemq::{Client, Consumer, Event, Message, consume::Router};
    ///
    /// #[derive(serde::Deserialize)]
    /// struct PageViewed(String);
    ///
    /// impl Event for PageViewed {
    ///     const EXCHANGE: &str = "site";
    ///     const TYPE: &str = "page.viewed";
    /// }
    ///
    /// async fn store(views: Vec<Message<PageViewed>>) -> anyhow::Result<()> {
    ///     println!("storing {} views in one request", views.len());
    ///     Ok(())
    /// }
    ///
    /// async fn start(mq: &Client) -> acemq::Result<Consumer> {
    ///     let router = Router::new().on_event(store);
    ///     mq.subscribe("analytics", router).batch(100, Duration::from_millis(20)).await
    /// }
    /// ```
    ///
    /// If the router has several events, they share the batch, and each handler is called once with its
    /// own messages. If any call fails, each message of the batch runs again by itself, and only a
    /// failure of that run uses an attempt. Without a transaction, a handler can therefore get a message
    /// twice. [`ConsumerBuilder::batch`] says how the other options apply.
    ///
    /// The handlers of [`on_dead_letter`](Self::on_dead_letter) still take one message.
    ///
    /// # Errors
    /// Those of [`Client::subscribe`]. Also [`ErrorKind::Config`] if a handler takes one message, if the
    /// size is 0 or above the prefetch, or with a [`layer`](ConsumerBuilder::layer).
    ///
    /// # Cancellation
    /// Dropping the future cancels the start. Objects already declared remain.
    pub fn batch(self, size: u16, wait: Duration) -> SubscribeBatches<S, K, C> {
        SubscribeBatches { subscribe: self, fill: (size, wait) }
    }
}

impl<S, X: 'static, C: Send + Sync + 'static> SubscribeBatches<S, InTransaction<X>, C> {
    /// Starts the consumer with each batch in a transaction of `inbox`. The handlers' writes and the
    /// keys of all its messages commit together, so each message takes effect exactly once.
    ///
    /// # Errors
    /// See [`Subscribe::batch`] and [`Subscribe::in_transaction`].
    ///
    /// # Cancellation
    /// See [`Subscribe::batch`].
    pub fn in_transaction(
        self,
        inbox: impl BatchTransactionalStore<Transaction = X>,
    ) -> impl Future<Output = Result<Consumer>> + Send + 'static {
        self.subscribe.build().batches_in_transaction(self.fill, inbox).start()
    }
}

impl<S, C: Send + Sync + 'static> IntoFuture for SubscribeBatches<S, Plain, C> {
    type Output = Result<Consumer>;
    type IntoFuture = BoxFuture<'static, Result<Consumer>>;

    fn into_future(self) -> Self::IntoFuture {
        self.subscribe.build().batches(self.fill).start()
    }
}

// Never applies. It names a forgotten `in_transaction`, as for `Subscribe`.
#[doc(hidden)]
impl<S, X: 'static, C> Future for SubscribeBatches<S, InTransaction<X>, C>
where
    (): StartsWithoutInbox<X>,
{
    type Output = Result<Consumer>;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Pending
    }
}

impl<S, K: Kind, C> fmt::Debug for SubscribeBatches<S, K, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SubscribeBatches")
            .field("subscribe", &self.subscribe)
            .field("fill", &self.fill)
            .finish()
    }
}
