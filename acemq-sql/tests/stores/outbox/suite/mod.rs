//! Outbox tests that apply to every database.

mod adding;
mod bodies;
mod busy_keys;
mod claiming;
mod clocks;
mod delayed;
mod faults;
mod leading;
mod marking;
mod operations;
mod order;
mod ordering_keys;
mod other_languages;
mod recurring;
mod relaying;
mod repeats;
mod republishing;
mod rows;
mod sampling;
#[cfg(feature = "_all-tests")]
mod slow;
mod tables;
mod testing;
mod timer_histories;
mod timers;
#[cfg(feature = "_all-tests")]
mod traces;
mod write_order;

use std::time::Duration;

use acemq::{
    OutboxRecord,
    outbox::store::{FailedRecord, RecordClaim},
};

use super::database::{self, Database, Outbox};

const LEASE: Duration = Duration::from_secs(60);

/// Adds records in a new transaction.
async fn add(database: &Database, outbox: &Outbox, records: &[OutboxRecord]) {
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add_all(&mut transaction, records).await.unwrap();
    transaction.commit().await.unwrap();
}

/// Every committed record.
async fn records(database: &Database, outbox: &Outbox) -> Vec<OutboxRecord> {
    let mut transaction = database.pool.begin().await.unwrap();
    let records = outbox.records(&mut transaction).await.unwrap();
    transaction.rollback().await.unwrap();
    records
}

/// A record as an application creates it, without an explicit time.
async fn event(id: &str, exchange: &str, routing_key: &str, message_type: &str) -> OutboxRecord {
    let mq = acemq::connect_lazy("memory://records").unwrap();
    let publisher = mq.publisher::<String>(exchange, routing_key).message_type(message_type);
    publisher.record(&testkit::unique("body")).id(id).await.unwrap()
}

async fn placed(id: &str) -> OutboxRecord {
    event(id, "shop", "orders", "placed").await
}

fn failure(claim: &RecordClaim, reason: &str, retry_after: Duration) -> FailedRecord {
    FailedRecord::new(claim.clone(), reason.to_owned(), retry_after)
}
