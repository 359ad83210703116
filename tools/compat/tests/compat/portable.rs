//! The portable inbox and outbox. Their rows are the same in every database, so PostgreSQL stands for
//! all. `scripts/check-rollback` also builds this file against the previous release, so it can use
//! only that API.

#[path = "../../../../examples/tests/examples/portable/postgres.rs"]
mod client;

use std::time::Duration;

use acemq::{
    Client, Consumer, Json, Message, OutboxRecord, OutboxRelay,
    consume::Router,
    idempotency::{Claim, IdempotencyStore as _},
    outbox::{OutboxStore as _, store::FailedRecord},
    portable::{Database, PortableInbox, PortableOutbox, Tx},
};
use anyhow::{Context as _, Result, ensure};
use testkit::eventually;

use self::client::Postgres;
use crate::{
    DEADLINE, own_commit, properties,
    service::{self, DECADES, KEYS, TYPES, emit, receive},
};

/// For leases and backoffs that [`finish`] waits out.
const MOMENT: Duration = Duration::from_secs(1);

/// Leaves rows whose ids begin with `prefix`. Those of an earlier call must have finished.
pub(crate) async fn leave(url: &str, prefix: &str) -> Result<()> {
    let (database, mq) = (client::database(url), connect().await?);
    fill_inbox(&database, &mq, prefix).await?;
    fill_outbox(&database, &mq, prefix).await?;
    Ok(mq.close().await?)
}

/// Finishes what [`leave`] has left, and checks that nothing is handled or published again.
pub(crate) async fn finish(url: &str, prefix: &str) -> Result<()> {
    let (database, mq) = (client::database(url), connect().await?);
    check_inbox(&database, &mq, prefix).await?;
    drain_outbox(&database, &mq, prefix).await?;
    Ok(mq.close().await?)
}

/// Leaves the row of a handler that has committed by itself. It follows [`leave`].
pub(crate) async fn leave_own_commit(url: &str, prefix: &str) -> Result<()> {
    let inbox = PortableInbox::new(client::database(url)).retention(DECADES);
    let handler = async |_: Message<u8>, tx: &mut Tx<Postgres>| -> Result<()> {
        tx.execute("COMMIT", &[]).await?;
        Err(own_commit::failure())
    };
    let mq = connect().await?;
    let subscribe = mq.subscribe("payments", Router::new().on(TYPES[0], handler));
    own_commit::fail_once(&mq, subscribe.in_transaction(inbox).await?, prefix).await
}

pub(crate) async fn finish_own_commit(url: &str, prefix: &str) -> Result<()> {
    let mq = connect().await?;
    let consumer = subscribe(&client::database(url), &mq).await?;
    own_commit::expect_parked(&mq, consumer, prefix).await
}

/// Leaves a record with properties, in a second outbox.
pub(crate) async fn leave_properties(url: &str, prefix: &str) -> Result<()> {
    let database = client::database(url);
    let outbox = property_outbox(&database)?;
    outbox.create_table_if_absent().await?;
    let record = properties::record(prefix).await?;
    let mut transaction = database.begin().await?;
    outbox.add(&mut transaction, &record).await?;
    Ok(transaction.commit().await?)
}

pub(crate) async fn finish_properties(url: &str, prefix: &str) -> Result<()> {
    properties::publish(property_outbox(&client::database(url))?, prefix).await
}

fn property_outbox(database: &Database<Postgres>) -> Result<PortableOutbox<Postgres>> {
    Ok(PortableOutbox::new(database.clone()).table("portable_property_outbox")?)
}

async fn connect() -> Result<Client> {
    let url = format!("memory://{}", testkit::unique("portable"));
    let mq = acemq::connect(url).client_name("shop").await?;
    service::declare(&mq).await?;
    Ok(mq)
}

/// The inbox escapes the first. It hashes the second, which is too long once escaped.
fn handled_ids(prefix: &str) -> [String; 2] {
    [KEYS[0], &"X".repeat(100)].map(|name| format!("{prefix}{name}"))
}

async fn subscribe(database: &Database<Postgres>, mq: &Client) -> Result<Consumer> {
    let handler = async |_: Message<u8>, _: &mut Tx<Postgres>| anyhow::Ok(());
    let router = Router::new().on(TYPES[0], handler).on(TYPES[1], handler);
    let inbox = PortableInbox::new(database.clone()).retention(DECADES);
    Ok(mq.subscribe("payments", router).in_transaction(inbox).await?)
}

async fn fill_inbox(database: &Database<Postgres>, mq: &Client, prefix: &str) -> Result<()> {
    let inbox = PortableInbox::new(database.clone()).lease(MOMENT);
    inbox.create_table_if_absent().await?;
    let consumer = subscribe(database, mq).await?;
    for (id, message_type) in handled_ids(prefix).into_iter().zip(TYPES) {
        mq.send_to_queue("payments", &1).id(id).message_type(message_type).await?;
    }
    eventually("both are handled", DEADLINE, async || consumer.counters().acknowledged == 2).await;
    consumer.close().await?;
    ensure!(matches!(inbox.try_claim(&format!("{prefix}abandoned")).await?, Claim::Owned(_)));
    Ok(())
}

/// A stored id is a duplicate with its own type, and is parked with the other.
async fn check_inbox(database: &Database<Postgres>, mq: &Client, prefix: &str) -> Result<()> {
    let inbox = PortableInbox::new(database.clone());
    eventually("the abandoned claim is taken over", DEADLINE, async || {
        matches!(inbox.try_claim(&format!("{prefix}abandoned")).await, Ok(Claim::Owned(_)))
    })
    .await;
    let consumer = subscribe(database, mq).await?;
    for id in handled_ids(prefix) {
        for message_type in TYPES {
            mq.send_to_queue("payments", &1).id(&id).message_type(message_type).await?;
        }
    }
    eventually("two are duplicates and two are parked", DEADLINE, async || {
        let counters = consumer.counters();
        (counters.duplicates, counters.parked) == (2, 2)
    })
    .await;
    Ok(consumer.close().await?)
}

async fn fill_outbox(database: &Database<Postgres>, mq: &Client, prefix: &str) -> Result<()> {
    let outbox = PortableOutbox::new(database.clone());
    outbox.create_table_if_absent().await?;
    let id = |name: &str| format!("{prefix}{name}");
    let add = async |record: OutboxRecord| {
        let mut transaction = database.begin().await?;
        outbox.add(&mut transaction, &record).await?;
        transaction.commit().await
    };
    let orders = mq.publisher("", "orders");
    for name in ["published", "stuck", "failed", "claimed"] {
        add(emit!(orders.record(), &id(name))).await?;
    }
    let batch = outbox.claim_batch(4, MOMENT).await?;
    let [published, stuck, failed, _] = batch.as_array().context("expected four records")?;
    outbox.mark_published(&[published.claim().clone()]).await?;
    for (record, max_attempts) in [(stuck, 1), (failed, 2)] {
        let failure = FailedRecord::new(record.claim().clone(), "unroutable".to_owned(), MOMENT);
        outbox.clone().max_attempts(max_attempts).mark_failed(&[failure]).await?;
    }
    add(emit!(orders.record(), &id(KEYS[0]))).await?;
    add(emit!(orders.record().after(MOMENT), &id("due"))).await?;
    add(emit!(orders.record().after(DECADES), &id("delayed"))).await?;
    let secret = mq.publisher("", "secret").codec(service::encrypted()?);
    Ok(add(emit!(secret.record(), &id("encrypted"))).await?)
}

async fn drain_outbox(database: &Database<Postgres>, mq: &Client, prefix: &str) -> Result<()> {
    let outbox = PortableOutbox::new(database.clone());
    let id = |name: &str| format!("{prefix}{name}");
    let relay = OutboxRelay::builder(mq, outbox.clone()).build();
    let mut published = 0;
    eventually("the pending records are published", DEADLINE, async || {
        published += relay.drain().await.unwrap_or_default();
        published >= 5
    })
    .await;
    ensure!(published == 5);
    receive(mq, "orders", Json, &[&id(KEYS[0]), &id("claimed"), &id("due"), &id("failed")]).await?;
    receive(mq, "secret", service::encrypted()?, &[&id("encrypted")]).await?;

    let stuck = outbox.stuck(10).await?;
    let stuck: Vec<_> =
        stuck.iter().map(|it| (&*it.id, it.attempts, it.last_error.as_deref())).collect();
    ensure!(stuck == [(&*id("stuck"), 1, Some("unroutable"))], "{stuck:?}");
    ensure!(outbox.retry(&id("stuck")).await?);
    ensure!(relay.drain().await? == 1);
    receive(mq, "orders", Json, &[&id("stuck")]).await?;
    ensure!(outbox.counts().await?.scheduled > 0, "the delayed record is gone");
    Ok(relay.close().await?)
}
