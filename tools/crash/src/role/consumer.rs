//! A consumer of the run's queue. Transactional consumers record no leases, because each order must
//! have exactly one effect.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use acemq::{Message, consume::Router};
use anyhow::{Result, bail};
use futures_util::TryFutureExt as _;

use super::{
    CrashPoint, Fuse, Worker,
    recording::recording,
    source::{BATCH, BATCH_WAIT, Source},
};
use crate::{
    entities,
    events::OrderPlaced,
    ledger::{Event, Ledger},
    switch::Switch,
    tables::Tables,
};

/// The maximum simulated work per handler call, in milliseconds.
const MAX_WORK_MILLIS: u64 = 8;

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
            let source = Source {
                mq: mq.clone(),
                names: worker.names.clone(),
                is_ordered: worker.is_ordered,
                is_shared: worker.shared,
                is_batched: worker.batch,
            };
            if worker.transactional {
                return worker.tables.act_in_transactions(source, handler).await;
            }
            let store = store.clone();
            let consumer = if worker.batch {
                let handle = move |orders| handle(Arc::clone(&handler), orders).err_into();
                source.consumer().idempotent(store).batch(BATCH, BATCH_WAIT).start(handle).await?
            } else {
                let router = Router::with_state(handler).on_event(handle_one);
                source.subscribe(router).consumer(|consumer| consumer.idempotent(store)).await?
            };
            Ok(Box::new(consumer))
        })
        .await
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
    pub(crate) fn record_batch(&self, messages: &[Message<OrderPlaced>]) {
        if messages.len() > 1 {
            self.ledger.record(Event::Batched, orders(messages));
        }
    }

    /// Stands for a call to another service, which fails while the driver has switched it off.
    pub(crate) fn before_effect(&self, message: &Message<OrderPlaced>) -> Result<()> {
        let order = &*message.payload().order;
        self.fuse.reached(CrashPoint::InHandler, std::iter::once(order));
        let is_busiest = message.envelope().ordering_key() == Some(entities::BUSIEST);
        if Switch::Outage.is_on(&self.folder)
            || (is_busiest && Switch::FailingKey.is_on(&self.folder))
        {
            self.ledger.record(Event::Unavailable, [order]);
            bail!("the dependency is unavailable");
        }
        Ok(())
    }
}

async fn handle_one(handler: Arc<Handler>, placed: Message<OrderPlaced>) -> Result<()> {
    handle(handler, vec![placed]).await
}

async fn handle(handler: Arc<Handler>, messages: Vec<Message<OrderPlaced>>) -> Result<()> {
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
            return Err(error);
        }
    }
    handler.ledger.record(Event::Handled, orders(&messages));
    Ok(())
}

fn orders(messages: &[Message<OrderPlaced>]) -> impl Iterator<Item = &str> {
    messages.iter().map(|message| &*message.payload().order)
}
