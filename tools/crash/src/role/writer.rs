//! The application: an order and its record commit together, or neither does.

use std::time::Duration;

use acemq::{Envelope, OutboxRecord};
use anyhow::Result;

use super::{CrashPoint, Order, Role, Worker};
use crate::{entities, ledger::Event, names::Names, tables::Intent};

/// The maximum delay between two transactions, in milliseconds.
const MAX_DELAY_MILLIS: u64 = 12;
/// The maximum number of orders per transaction.
const MAX_ORDERS: usize = 4;
/// On average, one in this many transactions rolls back.
const ROLLBACK_ONE_IN: u8 = 6;
/// The delay after a database error.
const AFTER_FAILURE: Duration = Duration::from_millis(50);

pub(super) async fn run(mut worker: Worker) -> Result<()> {
    let mut made = 0;
    while !worker.stop.is_cancelled() {
        let count = worker.random.usize(1..=MAX_ORDERS);
        let entities = worker.is_ordered.then(|| entities::pick(count, &mut worker.random));
        let records: Vec<OutboxRecord> = (0..count)
            .map(|index| {
                made += 1;
                let entity = entities.as_ref().map(|entities| &*entities[index]);
                record(&worker.names, &format!("{}-{made:05}", worker.process), entity)
            })
            .collect::<Result<_>>()?;
        let intent = match worker.random.u8(..ROLLBACK_ONE_IN) {
            0 => Intent::RollBack,
            _ => Intent::Commit,
        };
        place(&worker, &records, intent).await;
        let pause = match worker.rate {
            Some(rate) => Duration::from_secs((count * Role::Writer.replicas()) as u64) / rate,
            None => Duration::from_millis(worker.random.u64(..=MAX_DELAY_MILLIS)),
        };
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

async fn place(worker: &Worker, records: &[OutboxRecord], intent: Intent) {
    let ids = || records.iter().map(OutboxRecord::id);
    let meant = match intent {
        Intent::Commit => Event::Began,
        Intent::RollBack => Event::Doomed,
    };
    worker.ledger.record(meant, ids());
    match worker.tables.place(records, intent, &worker.fuse).await {
        Ok(()) if intent == Intent::Commit => {
            worker.fuse.reached(CrashPoint::AfterCommit, ids());
            worker.ledger.record(Event::Committed, ids());
        }
        Ok(()) => {}
        Err(error) => {
            eprintln!("place {}: {error:#}", ids().collect::<Vec<_>>().join(" "));
            tokio::time::sleep(AFTER_FAILURE).await;
        }
    }
}

fn record(names: &Names, id: &str, entity: Option<&str>) -> Result<OutboxRecord> {
    let mut envelope = Envelope::new(Names::ROUTING_KEY).with_id(id);
    if let Some(entity) = entity {
        envelope = envelope.with_ordering_key(entity)?;
    }
    let (exchange, key) = (&*names.exchange, Names::ROUTING_KEY);
    Ok(OutboxRecord::new(exchange, key, "application/json", Order::body(id)?, &envelope)?)
}
