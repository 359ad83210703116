//! A consumer of the run's queue, over a store that writes down what the consumer does. Its effects in
//! the transaction of its claims need no such book: there is one of each, or the run has failed.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use acemq::{
    Claim, ConsumerBuilder, HandlerError, IdempotencyStore, Lease, Message, RetryPolicy,
    SharedIdempotencyStore, consume::BatchBuilder,
};
use anyhow::Result;

use super::{Fuse, Order, Point, Worker};
use crate::{
    ledger::{Deed, Ledger, Moment},
    tables::Tables,
};

const PREFETCH: u16 = 20;
const CONCURRENCY: usize = 8;
const BATCH: u16 = 8;
const BATCH_WAIT: Duration = Duration::from_millis(20);
/// How long the longest handler works, in milliseconds.
const LONGEST_WORK: u64 = 8;
/// A database that is away for a while must not dead-letter anything.
const ATTEMPTS: u32 = 1_000;

pub(super) async fn run(mut worker: Worker) -> Result<()> {
    let store = watched(worker.tables.idempotency(), &worker);
    let handler = Arc::new(Handler {
        random: Mutex::new(worker.random.fork()),
        life: worker.life.clone(),
        tables: Arc::clone(&worker.tables),
        ledger: Arc::clone(&worker.ledger),
        fuse: Arc::clone(&worker.fuse),
    });
    worker
        .serve(async |mq| {
            let consumer = mq
                .consumer::<Order>(&*worker.names.work)
                .prefetch(PREFETCH)
                .concurrency(CONCURRENCY)
                .retry(RetryPolicy::exponential(
                    ATTEMPTS,
                    Duration::from_millis(20),
                    Duration::from_millis(500),
                ));
            let batches = worker.batch.then(|| Batches(Arc::clone(&worker.ledger)));
            let starting = if worker.transactional {
                let (life, fuse) = (worker.life.clone(), Arc::clone(&worker.fuse));
                worker.tables.act_in_transactions(consumer, life, fuse, batches)
            } else {
                let (handler, consumer) =
                    (Arc::clone(&handler), consumer.idempotent(store.clone()));
                match batches {
                    None => consumer.start(move |one| handle(Arc::clone(&handler), vec![one])),
                    Some(batches) => batches.of(consumer).start(move |messages| {
                        batches.note(&messages);
                        handle(Arc::clone(&handler), messages)
                    }),
                }
            };
            starting.await
        })
        .await
}

/// That store, writing down in the worker's ledger what is done with it.
pub(super) fn watched(inner: SharedIdempotencyStore, worker: &Worker) -> SharedIdempotencyStore {
    let (ledger, fuse) = (Arc::clone(&worker.ledger), Arc::clone(&worker.fuse));
    SharedIdempotencyStore::new(Watched { inner, ledger, fuse })
}

struct Handler {
    life: String,
    tables: Arc<dyn Tables>,
    ledger: Arc<Ledger>,
    fuse: Arc<Fuse>,
    random: Mutex<fastrand::Rng>,
}

async fn handle(handler: Arc<Handler>, messages: Vec<Message<Order>>) -> Result<(), HandlerError> {
    handler.ledger.note(Deed::Handling, orders(&messages));
    let work = {
        let mut random = handler.random.lock().unwrap_or_else(PoisonError::into_inner);
        Duration::from_millis(random.u64(..=LONGEST_WORK))
    };
    tokio::time::sleep(work).await;
    for message in &messages {
        let order = &*message.payload().order;
        handler.fuse.reached(Point::InHandler, std::iter::once(order));
        if let Err(error) = handler.tables.act(order, &handler.life).await {
            handler.ledger.note(Deed::HandlerFailed, orders(&messages));
            return Err(HandlerError::transient(format!("{error:#}")));
        }
    }
    handler.ledger.note(Deed::Handled, orders(&messages));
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

    pub(crate) fn note(&self, messages: &[Message<Order>]) {
        if messages.len() > 1 {
            self.0.note(Deed::Batched, orders(messages));
        }
    }
}

/// The real store, with a book kept beside it and the consumer's points in it.
struct Watched {
    inner: SharedIdempotencyStore,
    ledger: Arc<Ledger>,
    fuse: Arc<Fuse>,
}

/// The message's id: the key is that behind the queue's name.
fn id(key: &str) -> impl Iterator<Item = &str> {
    key.rsplit('/').take(1)
}

impl Watched {
    async fn confirming(
        &self,
        leases: &[Lease],
        confirm: impl Future<Output = acemq::Result<()>>,
    ) -> acemq::Result<()> {
        let ids: Vec<&str> = leases.iter().flat_map(|lease| id(lease.key())).collect();
        self.fuse.reached(Point::BeforeConfirm, ids.clone().into_iter());
        let from = Moment::now();
        let confirmed = self.fuse.during(Point::InConfirm, ids.clone().into_iter(), confirm).await;
        let deed = if confirmed.is_ok() { Deed::Done } else { Deed::Unsure };
        self.ledger.note_since(from, deed, ids.clone());
        self.fuse.reached(Point::AfterConfirm, ids.into_iter());
        confirmed
    }
}

impl IdempotencyStore for Watched {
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
            self.ledger.note_since(from, Deed::Claimed, id(key));
            self.fuse.reached(Point::AfterClaim, id(key));
        }
        Ok(claim)
    }

    async fn try_claim_batch(&self, keys: &[&str]) -> acemq::Result<Vec<Option<Claim>>> {
        let from = Moment::now();
        let claims = self.inner.try_claim_batch(keys).await?;
        // A line each, because the driver recognizes a relay's claim by its several ids.
        for claim in &claims {
            if let Some(Claim::Owned(lease)) = claim {
                self.ledger.note_since(from, Deed::Claimed, id(lease.key()));
            }
        }
        self.fuse.reached(Point::AfterClaim, keys.iter().copied().flat_map(id));
        Ok(claims)
    }

    async fn confirm(&self, lease: &Lease) -> acemq::Result<()> {
        self.confirming(std::slice::from_ref(lease), self.inner.confirm(lease)).await
    }

    async fn confirm_batch(&self, leases: &[Lease]) -> acemq::Result<()> {
        self.confirming(leases, self.inner.confirm_batch(leases)).await
    }

    async fn release(&self, lease: &Lease) -> acemq::Result<()> {
        self.ledger.note(Deed::GivingBack, id(lease.key()));
        self.inner.release(lease).await
    }

    async fn renew(&self, lease: &Lease) -> acemq::Result<bool> {
        let from = Moment::now();
        let held = self.inner.renew(lease).await?;
        if held {
            self.ledger.note_since(from, Deed::Renewed, id(lease.key()));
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
