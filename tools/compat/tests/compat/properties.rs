//! Outbox records with a priority, an expiration and AMQP properties. `scripts/check-rollback` also
//! builds this file against the previous release, so it can use only that API.

use std::time::Duration;

use acemq::{
    Client,
    codec::Json,
    outbox::{
        OutboxRecord, OutboxRelay, OutboxStore,
        store::{ClaimedRecord, FailedRecord, RecordClaim},
    },
    topology::Queue,
};
use acemq_sql::{SqlDatabase, SqlOutbox};
use anyhow::{Context as _, Result, ensure};
use sqlx::Pool;

use crate::service::{KEYS, emit, receive};

const TABLE: &str = "property_outbox";
const QUEUE: &str = "urgent";
/// Does not fit in a signed 32-bit integer.
const EXPIRATION: Duration = Duration::from_millis(4_000_000_000);

/// Leaves a record whose id begins with `prefix`. That of an earlier call must have finished.
pub(crate) async fn leave<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    let outbox = SqlOutbox::new(pool.clone()).table(TABLE)?;
    outbox.create_table_if_absent().await?;
    let record = record(prefix).await?;
    let mut transaction = pool.begin().await?;
    outbox.add(&mut transaction, &record).await?;
    Ok(transaction.commit().await?)
}

pub(crate) async fn finish<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    publish(SqlOutbox::new(pool.clone()).table(TABLE)?, prefix).await
}

/// A record with every property that it can have.
pub(crate) async fn record(prefix: &str) -> Result<OutboxRecord> {
    let mq = connect().await?;
    let urgent = mq.publisher("", QUEUE).priority(200).expiration(EXPIRATION).standard_properties();
    let urgent = urgent.type_property("Shop.OrderPlaced").app_id("shop").cluster_id(KEYS[0]);
    let record = emit!(urgent.record(), &format!("{prefix}urgent"));
    mq.close().await?;
    Ok(record)
}

/// Relays the stored [`record`], and checks its properties.
pub(crate) async fn publish(outbox: impl OutboxStore, prefix: &str) -> Result<()> {
    let mq = connect().await?;
    mq.declare_queue(&Queue::new(QUEUE).classic().dead_letters()).await?;
    let relay = OutboxRelay::builder(&mq, Ageless(outbox)).build();
    ensure!(relay.drain().await? == 1);
    relay.close().await?;

    let messages = receive(&mq, QUEUE, Json, &[&format!("{prefix}urgent")]).await?;
    let set = messages[0].properties();
    assert_eq!((set.priority(), set.expiration()), (Some(200), Some(EXPIRATION)));
    assert_eq!(
        [set.message_type(), set.correlation_id(), set.app_id(), set.cluster_id()],
        ["Shop.OrderPlaced", "checkout", "shop", KEYS[0]].map(Some)
    );
    // It is the time of the record, in whole seconds, and not that of the relay.
    let timestamp = set.timestamp().context("no timestamp")?;
    let first_seen = messages[0].envelope().first_seen().context("no first-seen time")?;
    ensure!(first_seen.duration_since(timestamp)?.as_secs() == 0);
    Ok(mq.close().await?)
}

async fn connect() -> Result<Client> {
    let url = format!("memory://{}", testkit::unique("properties"));
    Ok(acemq::connect(url).client_name("shop").await?)
}

/// Hides the age of the records, because those of a fixture have expired long ago.
struct Ageless<S>(S);

impl<S: OutboxStore> OutboxStore for Ageless<S> {
    async fn claim_batch(&self, size: usize, lease: Duration) -> acemq::Result<Vec<ClaimedRecord>> {
        let without_age = |record: &ClaimedRecord| {
            let content = record.content().cloned();
            let content =
                content.map_err(|error| acemq::Error::new(error.kind(), error.to_string()));
            ClaimedRecord::new(record.claim().clone(), record.attempts(), content)
        };
        Ok(self.0.claim_batch(size, lease).await?.iter().map(without_age).collect())
    }

    async fn mark_published(&self, claims: &[RecordClaim]) -> acemq::Result<()> {
        self.0.mark_published(claims).await
    }

    async fn mark_failed(&self, failures: &[FailedRecord]) -> acemq::Result<()> {
        self.0.mark_failed(failures).await
    }

    async fn renew(&self, claims: &[RecordClaim], lease: Duration) -> acemq::Result<()> {
        self.0.renew(claims, lease).await
    }
}
