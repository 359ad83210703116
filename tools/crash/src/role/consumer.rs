//! A consumer of the run's queue, with a store wrapper that writes the ledger. Transactional
//! consumers record no leases, because each order must have exactly one effect.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use acemq::{
    Claim, Client, ConsumerBuilder, HandlerError, IdempotencyStore, Lease, Message, OnFailure,
    PartitionedConsumerBuilder, RetryPolicy, SharedIdempotencyStore,
    consume::{BatchTransactionalStore, Router},
};
use anyhow::Result;

use super::{CrashPoint, Fuse, Order, Worker};
use crate::{
    entities,
    ledger::{Event, Ledger, Moment},
    names::Names,
    switch::Switch,
    tables::Tables,
};

const PREFETCH: u16 = 20;
const CONCURRENCY: usize = 8;
/// Low, so that orders wait for a handler.
const SHARING_CONCURRENCY: usize = 2;
const BATCH: u16 = 8;
const BATCH_WAIT: Duration = Duration::from_millis(20);
/// The maximum simulated work per handler call, in milliseconds.
const MAX_WORK_MILLIS: u64 = 8;
/// Enough that a database outage dead-letters nothing.
const ATTEMPTS: u32 = 1_000;
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);
/// As the guide recommends.
const MAX_ORDERED_DELAY: Duration = Duration::from_secs(30);

pub(super) async fn run(mut worker: Worker) -> Result<()> {
    let store = recording(worker.tables.idempotency(), &worker);
    let handler = Arc::new(Handler {
        random: Mutex::new(worker.random.fork()),
        process: worker.process.clone(),
        tables: Arc::clone(&worker.tables),
        ledger: Arc::clone(&worker.ledger),
        fuse: Arc::clone(&worker.fuse),
        folder: worker.folder.clone(),
    });
    worker
        .serve(async |mq| {
            let handler = Arc::clone(&handler);
            let consumer = match Source::of(mq, &worker).await? {
                Source::Queue(consumer) if !worker.transactional => {
                    consumer.idempotent(store.clone())
                }
                source => {
                    return worker.tables.act_in_transactions(source, handler, worker.batch).await;
                }
            };
            let handle = move |all| handle(Arc::clone(&handler), all);
            let starting = match worker.batch {
                true => consumer.batch(BATCH, BATCH_WAIT).start(handle),
                false => consumer.start(move |one| handle(vec![one])),
            };
            Ok(Box::new(starting.await?))
        })
        .await
}

fn retry_policy() -> RetryPolicy {
    RetryPolicy::exponential(ATTEMPTS, MIN_RETRY_DELAY, MAX_RETRY_DELAY)
}

/// A consumer of any kind, which stops when it is dropped.
pub(crate) type Running = Box<dyn Send>;

/// A consumer that lacks only its handler.
pub(crate) enum Source {
    Queue(Box<ConsumerBuilder<Order>>),
    Partitions(Box<PartitionedConsumerBuilder<Order>>),
    /// A subscription whose orders share transactions.
    Shared {
        mq: Client,
        names: Box<Names>,
        is_ordered: bool,
    },
}

impl Source {
    async fn of(
        mq: &Client,
        Worker { names, is_ordered, shared, .. }: &Worker,
    ) -> acemq::Result<Self> {
        if *shared {
            let names = Box::new(names.clone());
            return Ok(Self::Shared { mq: mq.clone(), names, is_ordered: *is_ordered });
        }
        let in_place = OnFailure::retry_forever(MAX_ORDERED_DELAY);
        if let Some(count) = names.partitions {
            let partitions = mq.partitions(&*names.work, count).without_delivery_limit().await?;
            return Ok(Self::Partitions(Box::new(partitions.consumer().on_failure(in_place))));
        }
        let consumer = mq.consumer(&*names.work).prefetch(PREFETCH).concurrency(CONCURRENCY);
        Ok(Self::Queue(Box::new(if *is_ordered {
            consumer.ordered_by_key().on_failure(in_place)
        } else {
            consumer.retry(retry_policy())
        })))
    }

    pub(crate) async fn start_in_transaction<S: BatchTransactionalStore, F>(
        self,
        store: S,
        is_batched: bool,
        act: impl Fn(Vec<Message<Order>>, S::Transaction) -> F + Clone + Send + Sync + 'static,
    ) -> acemq::Result<Running>
    where
        F: Future<Output = Result<S::Transaction, HandlerError>> + Send + 'static,
    {
        let on_all = act.clone();
        let on_one = move |one, open| act(vec![one], open);
        Ok(match (self, is_batched) {
            (Self::Shared { mq, names, is_ordered }, _) => {
                let router = Router::new().on(Names::ROUTING_KEY, on_one);
                let queue = names.work_queue(is_ordered);
                let it = mq.subscribe(&*names.work, router).queue(|_| queue);
                let it = if is_ordered { it.ordered() } else { it.retry(retry_policy()) };
                Box::new(it.concurrency(SHARING_CONCURRENCY).in_shared_transaction(store).await?)
            }
            (Self::Queue(it), false) => {
                Box::new(it.start_in_transaction(store, on_one).await?) as Running
            }
            (Self::Partitions(it), false) => {
                Box::new(it.start_in_transaction(store, on_one).await?)
            }
            (Self::Queue(it), true) => {
                Box::new(it.batch(BATCH, BATCH_WAIT).start_in_transaction(store, on_all).await?)
            }
            (Self::Partitions(it), true) => {
                Box::new(it.batch(BATCH, BATCH_WAIT).start_in_transaction(store, on_all).await?)
            }
        })
    }
}

/// Wraps a store to record its calls in the worker's ledger.
pub(super) fn recording(inner: SharedIdempotencyStore, worker: &Worker) -> SharedIdempotencyStore {
    let (ledger, fuse) = (Arc::clone(&worker.ledger), Arc::clone(&worker.fuse));
    SharedIdempotencyStore::new(Recording { inner, ledger, fuse })
}

pub(crate) struct Handler {
    pub(crate) process: String,
    tables: Arc<dyn Tables>,
    ledger: Arc<Ledger>,
    pub(crate) fuse: Arc<Fuse>,
    folder: PathBuf,
    random: Mutex<fastrand::Rng>,
}

impl Handler {
    pub(crate) fn record_batch(&self, messages: &[Message<Order>]) {
        if messages.len() > 1 {
            self.ledger.record(Event::Batched, orders(messages));
        }
    }

    /// Stands for a call to another service, which fails while the driver has switched it off.
    pub(crate) fn before_effect(&self, message: &Message<Order>) -> Result<(), HandlerError> {
        let order = &*message.payload().order;
        self.fuse.reached(CrashPoint::InHandler, std::iter::once(order));
        let is_busiest = message.envelope().ordering_key() == Some(entities::BUSIEST);
        if Switch::Outage.is_on(&self.folder)
            || (is_busiest && Switch::FailingKey.is_on(&self.folder))
        {
            self.ledger.record(Event::Unavailable, [order]);
            return Err(HandlerError::transient("the dependency is unavailable"));
        }
        Ok(())
    }
}

async fn handle(handler: Arc<Handler>, messages: Vec<Message<Order>>) -> Result<(), HandlerError> {
    handler.record_batch(&messages);
    handler.ledger.record(Event::Handling, orders(&messages));
    let work = {
        let mut random = handler.random.lock().unwrap_or_else(PoisonError::into_inner);
        Duration::from_millis(random.u64(..=MAX_WORK_MILLIS))
    };
    tokio::time::sleep(work).await;
    for message in &messages {
        let order = &*message.payload().order;
        handler.fuse.reached(CrashPoint::InHandler, std::iter::once(order));
        if let Err(error) = handler.tables.act(order, &handler.process).await {
            handler.ledger.record(Event::HandlerFailed, orders(&messages));
            return Err(HandlerError::transient(format!("{error:#}")));
        }
    }
    handler.ledger.record(Event::Handled, orders(&messages));
    Ok(())
}

fn orders(messages: &[Message<Order>]) -> impl Iterator<Item = &str> {
    messages.iter().map(|message| &*message.payload().order)
}

/// A store wrapper that writes the ledger and contains the consumer's crash points.
struct Recording {
    inner: SharedIdempotencyStore,
    ledger: Arc<Ledger>,
    fuse: Arc<Fuse>,
}

/// Extracts the message id from a `queue/id` key.
fn id(key: &str) -> impl Iterator<Item = &str> {
    key.rsplit('/').take(1)
}

impl Recording {
    async fn confirming(
        &self,
        leases: &[Lease],
        confirm: impl Future<Output = acemq::Result<()>>,
    ) -> acemq::Result<()> {
        let ids: Vec<&str> = leases.iter().flat_map(|lease| id(lease.key())).collect();
        self.fuse.reached(CrashPoint::BeforeConfirm, ids.clone().into_iter());
        let from = Moment::now();
        let confirmed =
            self.fuse.during(CrashPoint::InConfirm, ids.clone().into_iter(), confirm).await;
        let event = if confirmed.is_ok() { Event::Done } else { Event::Unsure };
        self.ledger.record_since(from, event, ids.clone());
        self.fuse.reached(CrashPoint::AfterConfirm, ids.into_iter());
        confirmed
    }
}

impl IdempotencyStore for Recording {
    async fn claim(&self, key: &str) -> acemq::Result<bool> {
        self.inner.claim(key).await
    }

    async fn is_confirmed(&self, key: &str) -> acemq::Result<bool> {
        self.inner.is_confirmed(key).await
    }

    async fn try_claim(&self, key: &str) -> acemq::Result<Claim> {
        let from = Moment::now();
        let claim = self.inner.try_claim(key).await?;
        if matches!(claim, Claim::Owned(_)) {
            self.ledger.record_since(from, Event::Claimed, id(key));
            self.fuse.reached(CrashPoint::AfterClaim, id(key));
        }
        Ok(claim)
    }

    async fn try_claim_batch(&self, keys: &[&str]) -> acemq::Result<Vec<Option<Claim>>> {
        let from = Moment::now();
        let claims = self.inner.try_claim_batch(keys).await?;
        // A line each, because the driver recognizes a relay's claim by its several ids.
        for claim in &claims {
            if let Some(Claim::Owned(lease)) = claim {
                self.ledger.record_since(from, Event::Claimed, id(lease.key()));
            }
        }
        self.fuse.reached(CrashPoint::AfterClaim, keys.iter().copied().flat_map(id));
        Ok(claims)
    }

    async fn confirm(&self, lease: &Lease) -> acemq::Result<()> {
        self.confirming(std::slice::from_ref(lease), self.inner.confirm(lease)).await
    }

    async fn confirm_batch(&self, leases: &[Lease]) -> acemq::Result<()> {
        self.confirming(leases, self.inner.confirm_batch(leases)).await
    }

    async fn release(&self, lease: &Lease) -> acemq::Result<()> {
        self.ledger.record(Event::Releasing, id(lease.key()));
        self.inner.release(lease).await
    }

    async fn renew(&self, lease: &Lease) -> acemq::Result<bool> {
        let from = Moment::now();
        let held = self.inner.renew(lease).await?;
        if held {
            self.ledger.record_since(from, Event::Renewed, id(lease.key()));
        }
        Ok(held)
    }

    fn lease(&self) -> Option<Duration> {
        self.inner.lease()
    }

    fn retention(&self) -> Option<Duration> {
        self.inner.retention()
    }

    async fn purge_expired(&self) -> acemq::Result<u64> {
        self.inner.purge_expired().await
    }

    async fn size(&self) -> acemq::Result<u64> {
        self.inner.size().await
    }
}
