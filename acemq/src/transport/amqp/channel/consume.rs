//! Subscriptions, each on a channel of its own.

mod channel;
mod ledger;
mod settle;
mod tags;

use std::{
    collections::VecDeque,
    fmt,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use self::channel::SubscriptionChannel;
use super::close_reason::CloseReason;
use crate::{
    error::{ErrorKind, Result},
    transport::{
        ConsumeChannel, ConsumeEnd, ConsumeEvent, Delivery, Order, Settler, Subscription,
        amqp::{
            connection::{handle::Connection, ids::Lifetime},
            error, limits,
        },
        stall::timeout,
    },
    util::BoxFuture,
};

pub(crate) async fn subscribe(
    connection: &Arc<Connection>,
    subscription: Subscription,
) -> Result<Box<dyn ConsumeChannel>> {
    let queue = subscription.queue.clone();
    limits::check_subscription(&subscription, connection.limits)?;
    let action = format!("consume from queue {queue:?}");
    let owner = Arc::clone(connection);
    let what = action.clone();
    connection
        .complete(action, async move {
            error::require_queue_name(&what, &subscription.queue)?;
            let id = owner.allocate_channel(Lifetime::Long, &what).await?;
            let prefetch = subscription.prefetch;
            let inner = SubscriptionChannel::start(&owner, id, subscription);
            let channel = AmqpConsume { inner, taken: VecDeque::new(), ended: false };
            channel.inner.begin(prefetch).await.map_err(|closed| closed.error(&what))?;
            Ok(Box::new(channel) as Box<dyn ConsumeChannel>)
        })
        .await
        .map_err(|error| error.with_queue(queue))
}

/// The reading end of a subscription.
struct AmqpConsume {
    inner: Arc<SubscriptionChannel>,
    /// A batch taken from the shared state under one lock.
    taken: VecDeque<Delivery>,
    /// Whether `Ended` was returned.
    ended: bool,
}

impl ConsumeChannel for AmqpConsume {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<ConsumeEvent> {
        if self.ended {
            return Poll::Pending;
        }
        if self.inner.is_open() {
            if let Some(delivery) = self.taken.pop_front() {
                return Poll::Ready(ConsumeEvent::Delivery(delivery));
            }
        } else {
            self.taken.clear();
        }
        let mut state = self.inner.lock();
        if let Some(closed) = &state.closed {
            self.ended = true;
            return Poll::Ready(ConsumeEvent::Ended(ConsumeEnd::Lost(closed.reason())));
        }
        std::mem::swap(&mut state.arrived, &mut self.taken);
        match (self.taken.pop_front(), &state.cancelled) {
            (Some(delivery), _) => Poll::Ready(ConsumeEvent::Delivery(delivery)),
            (None, Some(end)) => {
                self.ended = true;
                Poll::Ready(ConsumeEvent::Ended(end.clone()))
            }
            (None, None) => {
                state.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    fn settler(&self) -> Arc<dyn Settler> {
        Arc::clone(&self.inner) as Arc<dyn Settler>
    }

    fn ack_timeout(&self) -> Option<Duration> {
        self.inner.lock().ack_timeout
    }

    fn cancel(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            if self.inner.lock().drain.is_some() {
                return Ok(());
            }
            // A replay keeps hundreds of cancelled channels open.
            self.taken.shrink_to_fit();
            self.inner.lock().arrived.shrink_to_fit();
            let inner = Arc::clone(&self.inner);
            self.complete("stop consuming", async move { inner.cancel().await }).await
        })
    }

    fn resume(&mut self, prefetch: u16) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let inner = Arc::clone(&self.inner);
            self.ended = false;
            self.complete("resume consuming", async move { inner.begin(prefetch).await }).await
        })
    }

    fn set_prefetch(&mut self, prefetch: u16) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let inner = Arc::clone(&self.inner);
            self.complete("change the prefetch", async move { inner.replace(prefetch).await }).await
        })
    }

    fn round_trip(&mut self) -> BoxFuture<'_, Result<()>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(self.complete("wait for deliveries", async move { inner.round_trip().await }))
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { self.close_after(self.inner.flush()).await })
    }

    fn close_ordered(self: Box<Self>, order: Order) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { self.close_after(self.inner.flush_in_order(order)).await })
    }
}

impl AmqpConsume {
    /// Closes the channel once the broker has all settlements.
    async fn close_after(
        &self,
        flush: impl Future<Output = Result<(), CloseReason>>,
    ) -> Result<()> {
        let take = async {
            flush.await?;
            self.inner.close().await
        };
        // On an error or timeout, `Drop` closes the channel without flushing.
        let action = format!("close the channel of queue {:?}", self.inner.subscription.queue);
        let bound = self.inner.connection.step_timeout;
        let closed = timeout(bound, take).await.map_err(|_| error::timed_out(&action, bound))?;
        match closed.map_err(|reason| reason.error(&action)) {
            // A deleted queue redelivers nothing.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            closed => closed,
        }
    }

    /// Runs `work` to completion even if the caller is cancelled.
    async fn complete(
        &self,
        what: &str,
        work: impl Future<Output = Result<(), CloseReason>> + Send + 'static,
    ) -> Result<()> {
        let action = format!("{what}, queue {:?}", self.inner.subscription.queue);
        let name = action.clone();
        let work = async move { work.await.map_err(|closed| closed.error(&name)) };
        self.inner.connection.complete(action, work).await
    }
}

impl Drop for AmqpConsume {
    fn drop(&mut self) {
        if self.inner.is_open() {
            let inner = Arc::clone(&self.inner);
            // Before the task runs, so that a new subscription waits for this channel number.
            inner.mark_closing();
            self.inner.connection.spawn(async move { inner.close().await });
        }
    }
}

impl fmt::Debug for AmqpConsume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
