//! The stamps that keep the records of each ordering key in commit order.

mod locks;
mod order;
mod purge;
mod table;
mod timers;

use std::{slice, time::Duration};

use acemq::{
    Envelope, OutboxRecord,
    outbox::{ClaimRequest, OutboxStore, RelayOrder},
};

use super::database::{self, Database, FUTURE, Outbox, Pool};

const SOON: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// A record as an application creates it. An empty key means none.
async fn event(id: &str, key: &str) -> OutboxRecord {
    let mq = acemq::connect_lazy("memory://records").unwrap();
    let orders = mq.publisher::<&str>("", "orders");
    let record = orders.record(&id).id(id);
    if key.is_empty() { record.await } else { record.ordering_key(key).await }.unwrap()
}

/// A record with a random id, for tests that need many.
fn any_event(key: &str) -> OutboxRecord {
    let envelope = Envelope::new("placed").with_ordering_key(key).unwrap();
    OutboxRecord::new("", "orders", "text/plain", "", &envelope).unwrap()
}

async fn add(pool: &Pool, outbox: &Outbox, records: &[OutboxRecord]) {
    let mut transaction = pool.begin().await.unwrap();
    outbox.add_all(&mut transaction, records).await.unwrap();
    transaction.commit().await.unwrap();
}

/// Adds a record while the database's clock is an hour ahead. Afterwards, the clock has stepped back.
async fn add_before_step(database: &Database, outbox: &Outbox, record: &OutboxRecord) {
    if let Some(ahead) = database.pool_with_clock_skew(3_600).await {
        return add(&ahead, outbox, slice::from_ref(record)).await;
    }
    add(&database.pool, outbox, slice::from_ref(record)).await;
    let (id, key) = (record.id(), record.ordering_key().unwrap());
    let step = format!(
        "UPDATE acemq_outbox SET created_at = {FUTURE} WHERE id = '{id}'; \
         UPDATE acemq_outbox_keys SET stamp = \
         (SELECT created_at FROM acemq_outbox WHERE id = '{id}') WHERE id = '{key}'"
    );
    database.execute(&step).await;
}

/// Claims and marks records until none is due, and returns their ids.
async fn publish(outbox: &Outbox, order: RelayOrder) -> Vec<String> {
    let mut ids = Vec::new();
    loop {
        let claimed = outbox.claim(ClaimRequest::new(1_000, SOON).order(order)).await.unwrap();
        if claimed.is_empty() {
            return ids;
        }
        let claims: Vec<_> = claimed.iter().map(|record| record.claim().clone()).collect();
        outbox.mark_published(&claims).await.unwrap();
        ids.extend(claims.iter().map(|claim| claim.id().to_owned()));
    }
}
