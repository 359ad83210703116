//! The application: an order and its record commit together, or neither does.

use std::time::Duration;

use acemq::Client;
use anyhow::Result;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::{CrashPoint, Role, Worker, relay};
use crate::{
    ledger::{Event, Moment},
    switch::Switch,
    workload::{Intent, Transaction, Workload},
};

/// The maximum delay between two plain transactions, in milliseconds.
const MAX_DELAY_MILLIS: u64 = 12;
/// The delay after a database error, and while the consumers are behind.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How many batches an ordered run's writers may be ahead of its consumers. A relay that is far
/// behind never meets an open transaction.
const MAX_BATCHES_AHEAD: usize = 8;

pub(super) async fn run(mut worker: Worker) -> Result<()> {
    // Building a record needs no connection, so orders continue while the broker is down.
    let mq = acemq::connect_lazy(&*worker.broker)?;
    let batch = if worker.default_relay { relay::DEFAULT_BATCH } else { relay::BATCH };
    let mut workload = Workload::new(&worker.process, batch, worker.random.fork());
    while !worker.stop.is_cancelled() {
        if Switch::NoOrders.is_on(&worker.folder) {
            sleep(RETRY_DELAY).await;
        } else if !worker.is_ordered {
            let transaction = workload.plain();
            place(&worker, &mq, &transaction).await;
            let count = transaction.orders(transaction.intent).len();
            let pause = match worker.rate {
                Some(rate) => Duration::from_secs((count * Role::Writer.replicas()) as u64) / rate,
                None => Duration::from_millis(worker.random.u64(..=MAX_DELAY_MILLIS)),
            };
            sleep(pause).await;
        } else if worker.tables.unapplied().await.is_ok_and(|it| it < MAX_BATCHES_AHEAD * batch) {
            join_all(workload.round().iter().map(|transaction| place(&worker, &mq, transaction)))
                .await;
        } else {
            sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}

async fn place(
    Worker { tables, names, ledger, fuse, .. }: &Worker,
    mq: &Client,
    transaction: &Transaction,
) {
    let [kept, doomed] = [Intent::Commit, Intent::RollBack].map(|it| transaction.ids(it));
    for (event, ids) in [(Event::Began, &kept), (Event::Doomed, &doomed)] {
        if !ids.is_empty() {
            ledger.record(event, ids);
        }
    }
    for order in transaction.orders(Intent::Commit) {
        if let Some(delay) = order.delay {
            ledger.record_since(Moment::now().later(delay), Event::Scheduled, [&order.id]);
        }
    }
    match tables.place(transaction, mq, names, ledger, fuse).await {
        Ok(()) if transaction.intent == Intent::Commit => {
            fuse.reached(CrashPoint::AfterCommit, kept.iter().copied());
            ledger.record(Event::Committed, kept);
        }
        Ok(()) => {}
        Err(error) => {
            eprintln!("place {}: {error:#}", [kept, doomed].concat().join(" "));
            sleep(RETRY_DELAY).await;
        }
    }
}
