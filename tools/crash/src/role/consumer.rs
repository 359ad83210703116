//! A consumer of the run's queue, with a store wrapper that writes the ledger. Transactional
//! consumers record no leases, because each order must have exactly one effect.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use acemq::{
    Claim, ConsumerBuilder, HandlerError, IdempotencyStore, Lease, Message, OnFailure, RetryPolicy,
    SharedIdempotencyStore, consume::BatchBuilder,
};
use anyhow::Result;

use super::{CrashPoint, Fuse, Order, Worker};
use crate::{
    ledger::{Event, Ledger, Moment},
    tables::Tables,
};

const PREFETCH: u16 = 20;
const CONCURRENCY: usize = 8;
const BATCH: u16 = 8;
const BATCH_WAIT: Duration = Duration::from_millis(20);
/// The maximum simulated work per handler call, in milliseconds.
const MAX_WORK_MILLIS: u64 = 8;
/// Enough that a database outage dead-letters nothing.
const ATTEMPTS: u32 = 1_000;
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) async fn run(mut worker: Worker) -> Result<()> {
    let store = recording(worker.tables.idempotency(), &worker);
    let handler = Arc::new(Handler {
        random: Mutex::new(worker.random.fork()),
        process: worker.process.clone(),
        tables: Arc::clone(&worker.tables),
        ledger: Arc::clone(&worker.ledger),
        fuse: Arc::clone(&worker.fuse),
    });
    worker
        .serve(async |mq| {
            let consumer = mq
                .consumer::<Order>(&*worker.names.work)
                .prefetch(PREFETCH)
                .concurrency(CONCURRENCY);
            let consumer = if worker.is_ordered {
                consumer
                    .ordered_by_key()
                    .on_failure(OnFailure::retry_in_place(ATTEMPTS, MAX_RETRY_DELAY))
            } else {
                consumer.retry(RetryPolicy::exponential(ATTEMPTS, MIN_RETRY_DELAY, MAX_RETRY_DELAY))
            };
            let batches = worker.batch.then(|| Batches(Arc::clone(&worker.ledger)));
            let starting = if worker.transactional {
                let (process, fuse) = (worker.process.clone(), Arc::clone(&worker.fuse));
                worker.tables.act_in_transactions(consumer, process, fuse, batches)
            } else {
                let (handler, consumer) =
                    (Arc::clone(&handler), consumer.idempotent(store.clone()));
                match batches {
                    None => consumer.start(move |one| handle(Arc::clone(&handler), vec![one])),
                    Some(batches) => batches.of(consumer).start(move |messages| {
                        batches.record(&messages);
                        handle(Arc::clone(&handler), messages)
                    }),
                }
            };
            starting.await
        })
        .await
}

/// Wraps a store to record its calls in the worker's ledger.
pub(super) fn recording(inner: SharedIdempotencyStore, worker: &Worker) -> SharedIdempotencyStore {
    let (ledger, fuse) = (Arc::clone(&worker.ledger), Arc::clone(&worker.fuse));
    SharedIdempotencyStore::new(Recording { inner, ledger, fuse })
}

struct Handler {
    process: String,
    tables: Arc<dyn Tables>,
    ledger: Arc<Ledger>,
    fuse: Arc<Fuse>,
    random: Mutex<fastrand::Rng>,
}

async fn handle(handler: Arc<Handler>, messages: Vec<Message<Order>>) -> Result<(), HandlerError> {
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

/// Makes a consumer handle batches, and records them in its ledger.
pub(crate) struct Batches(Arc<Ledger>);

impl Batches {
    pub(crate) fn of(&self, consumer: ConsumerBuilder<Order>) -> BatchBuilder<Order> {
        consumer.batch(BATCH, BATCH_WAIT)
    }

    pub(crate) fn record(&self, messages: &[Message<Order>]) {
        if messages.len() > 1 {
            self.0.record(Event::Batched, orders(messages));
        }
    }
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
