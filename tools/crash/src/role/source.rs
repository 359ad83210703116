//! The ways to consume the run's queue: a subscription, or a batch consumer, which has no router.

use std::time::Duration;

use acemq::{
    Client, ConsumerBuilder, HandlerError, Message, RetryPolicy, Subscribe,
    consume::{
        BatchTransactionalStore, OnFailure, Router, SharedTransactionalStore, TransactionalHandler,
        router::{InTransaction, Kind},
    },
};

use crate::{events::OrderPlaced, names::Names};

pub(super) const BATCH: u16 = 8;
pub(super) const BATCH_WAIT: Duration = Duration::from_millis(20);
const PREFETCH: u16 = 20;
const CONCURRENCY: usize = 8;
/// Low, so that orders wait for a handler.
const SHARING_CONCURRENCY: usize = 2;
/// Enough that a database outage dead-letters nothing.
const ATTEMPTS: u32 = 1_000;
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The failure policy of an ordered subscription.
const IN_PLACE: OnFailure = OnFailure::retry_forever(Duration::from_secs(30));

/// A consumer of any kind, which stops when it is dropped.
pub(crate) type Running = Box<dyn Send>;

/// A consumer that lacks only its handler.
pub(crate) struct Source {
    pub(super) mq: Client,
    pub(super) names: Names,
    pub(super) is_ordered: bool,
    /// Whether orders share transactions.
    pub(super) is_shared: bool,
    pub(crate) is_batched: bool,
}

impl Source {
    pub(super) fn subscribe<S, K: Kind>(&self, router: Router<S, K>) -> Subscribe<S, K> {
        let queue = self.names.work_queue(self.is_ordered);
        let concurrency = if self.is_shared { SHARING_CONCURRENCY } else { CONCURRENCY };
        let subscribe = self.mq.subscribe(&*self.names.work, router).concurrency(concurrency);
        if self.is_ordered {
            subscribe.ordered()
        } else {
            subscribe.queue(|_| queue).retry(retry_policy())
        }
    }

    pub(crate) async fn in_transaction<S, I: SharedTransactionalStore>(
        self,
        inbox: I,
        router: Router<S, InTransaction<I::Transaction>>,
    ) -> acemq::Result<Running> {
        let subscribe = self.subscribe(router);
        Ok(match (self.names.partitions, self.is_shared) {
            (None, false) => Box::new(subscribe.in_transaction(inbox).await?),
            (None, true) => Box::new(subscribe.in_shared_transaction(inbox).await?),
            (Some(count), false) => {
                Box::new(subscribe.partitions(count).in_transaction(inbox).await?)
            }
            (Some(count), true) => {
                Box::new(subscribe.partitions(count).in_shared_transaction(inbox).await?)
            }
        })
    }

    pub(super) fn consumer(&self) -> ConsumerBuilder<OrderPlaced> {
        let consumer = self.mq.consumer(&*self.names.work);
        let consumer = consumer.prefetch(PREFETCH).concurrency(CONCURRENCY);
        if self.is_ordered {
            consumer.ordered_by_key().on_failure(IN_PLACE)
        } else {
            consumer.retry(retry_policy())
        }
    }

    pub(crate) async fn batches_in_transaction<I: BatchTransactionalStore>(
        self,
        inbox: I,
        act: impl for<'a> TransactionalHandler<
            'a,
            (),
            Vec<Message<OrderPlaced>>,
            I::Transaction,
            HandlerError,
        >,
    ) -> acemq::Result<Running> {
        let Some(count) = self.names.partitions else {
            let batches = self.consumer().batch(BATCH, BATCH_WAIT);
            return Ok(Box::new(batches.start_in_transaction(inbox, act).await?));
        };
        let partitions = self.mq.partitions(&*self.names.work, count).without_delivery_limit();
        let batches = partitions.await?.consumer().on_failure(IN_PLACE).batch(BATCH, BATCH_WAIT);
        Ok(Box::new(batches.start_in_transaction(inbox, act).await?))
    }
}

fn retry_policy() -> RetryPolicy {
    RetryPolicy::exponential(ATTEMPTS, MIN_RETRY_DELAY, MAX_RETRY_DELAY)
}
