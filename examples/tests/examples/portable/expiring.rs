//! Records with an expiration.

use std::time::Duration;

use acemq::{
    Client, Message, OutboxRelay, Queue,
    outbox::{OutboxStore as _, store::FailedRecord},
    portable::PortableOutbox,
    testing::MemoryBroker,
};
use anyhow::{Result, ensure};
use testkit::{PostgresDatabase, eventually};

use super::{DEADLINE, postgres};

/// The number of codes that were handled, and of those that were dead-lettered.
async fn outcomes(mq: &Client, broker: &MemoryBroker, total: u64) -> Result<(u64, u64)> {
    let consumer = mq.consumer("codes").start(async |_: Message<u32>| Ok(())).await?;
    let count = || {
        let dead = broker.queue("codes.dlq").map_or(0, |letters| letters.len() as u64);
        (consumer.counters().acknowledged, dead)
    };
    eventually("each has ended", DEADLINE, async || count().0 + count().1 == total).await;
    consumer.close().await?;
    Ok(count())
}

// promise: RT-14
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn record_expires_by_its_wait_but_not_by_its_writers_clock() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let database = postgres::database(server.url());
    let outbox = PortableOutbox::new(database.clone()).max_attempts(1);
    outbox.create_table_if_absent().await?;
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    mq.declare_queue(&Queue::new("codes").dead_letters()).await?;
    let codes = mq.publisher::<u32>("", "codes").expiration(Duration::from_mins(30));
    let add_with_time_an_hour_ago = async || {
        let mut tx = database.begin().await?;
        outbox.add(&mut tx, &codes.record(&1).await?).await?;
        let age = "UPDATE acemq_portable_outbox SET created_at = created_at - 3600000000, \
                   available_at = available_at - 3600000000 WHERE state = 'pending'";
        tx.execute(age, &[]).await?;
        tx.commit().await
    };
    let relay = OutboxRelay::builder(&mq, outbox.clone()).build();

    // The relay was down.
    add_with_time_an_hour_ago().await?;
    ensure!(relay.drain().await? == 1);
    ensure!(outcomes(&mq, &broker, 1).await? == (0, 1));

    // The relay has just emptied the outbox, so the writer's clock is behind.
    add_with_time_an_hour_ago().await?;
    ensure!(relay.drain().await? == 1);
    ensure!(outcomes(&mq, &broker, 2).await? == (1, 1));

    // The record was stuck.
    add_with_time_an_hour_ago().await?;
    let claimed = outbox.claim_batch(10, DEADLINE).await?;
    let failed = FailedRecord::new(claimed[0].claim().clone(), "unroutable".into(), Duration::ZERO);
    outbox.mark_failed(&[failed]).await?;
    ensure!(relay.drain().await? == 0 && outbox.retry_all().await? == 1);
    ensure!(relay.drain().await? == 1);
    ensure!(outcomes(&mq, &broker, 2).await? == (0, 2));
    Ok(mq.close().await?)
}
