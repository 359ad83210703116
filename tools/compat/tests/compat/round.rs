//! One run of a service, between two deploys. `scripts/check-rollback` also builds this file and
//! those that it imports against the previous release, so they can use only its API.

use std::{env, future::ready, time::Duration};

use acemq::{
    Client, HandlerError, Json, Message, OutboxRelay,
    outbox::RelayOrder,
    pipeline::Pipeline,
    saga::SagaStatus,
    schema::{SchemaFormat, SchemaRegistry as _},
    streams::StreamCheckpointStore as _,
};
use acemq_sql::{
    SqlDatabase, SqlIdempotency, SqlOutbox, SqlSagaStore, SqlSchemaRegistry, SqlStreamCheckpoints,
};
use anyhow::{Result, ensure};
use sqlx::{Executor, MySql, Pool, Postgres, Sqlite};
use testkit::eventually;

use crate::{
    DEADLINE, couriers, limits, own_commit, parcels, portable, properties, quotas, refunds,
    service::{self, DECADES, KEYS, Order, PARTITIONS, SUBSCRIPTIONS, TYPES, order},
    stamps, visits, waits,
};

/// Starts every component, finishes the work of the round before, and leaves some for the next.
/// `databases` are URLs, separated by spaces.
pub(crate) async fn run(round: u32, broker: &str, databases: &str) -> Result<()> {
    let mq = acemq::connect(broker).await?;
    service::declare(&mq).await?;
    let _scheduler = mq.scheduler().await?;
    queues(round, &mq).await?;
    pipeline(&mq).await?;
    if round > 0 {
        refunds::finish_forwards(&mq).await?;
        tokio::try_join!(refunds::finish_failures(&mq), waits::finish(&mq))?;
    }
    waits::leave(&mq).await?;
    refunds::leave_forwards(&mq).await?;
    refunds::leave_failures(broker).await?;
    for url in databases.split(' ') {
        match url.split(':').next() {
            Some("sqlite") => tables(round, &mq, &Pool::<Sqlite>::connect(url).await?).await?,
            Some("mysql") => tables(round, &mq, &Pool::<MySql>::connect(url).await?).await?,
            _ => {
                tables(round, &mq, &Pool::<Postgres>::connect(url).await?).await?;
                portable_tables(round, url).await?;
            }
        }
    }
    Ok(mq.close().await?)
}

async fn queues(round: u32, mq: &Client) -> Result<()> {
    let left = u64::from(round > 0);
    for (queue, is_ordered) in SUBSCRIPTIONS {
        let (consumer, _handled) = service::subscribe(mq, queue, is_ordered).await?;
        eventually(queue, DEADLINE, async || consumer.counters().acknowledged == left).await;
        consumer.close().await?;
    }
    let consumer = service::subscribe_in_partitions(mq, |_| ready(Ok(()))).await?;
    eventually("shipping", DEADLINE, async || consumer.counters().acknowledged == left).await;
    consumer.close().await?;
    mq.send(&order("left")).await?;

    let limited = mq.partitions("ledger", PARTITIONS).await?;
    for partitions in [limited, service::unlimited_partitions(mq).await?] {
        let handler = |_: Message<Order>| ready(Ok::<_, HandlerError>(()));
        let consumer = partitions.consumer::<Order>().start(handler).await?;
        eventually("partitions", DEADLINE, async || consumer.counters().acknowledged == left).await;
        consumer.close().await?;
        partitions.publisher().send(KEYS[0], &order("left")).await?;
    }
    Ok(())
}

async fn pipeline(mq: &Client) -> Result<()> {
    let (sender, mut ended) = tokio::sync::mpsc::unbounded_channel();
    let pipeline = Pipeline::builder(mq, "fulfilment")
        .step("reserve", async |run: Message<u32>| anyhow::Ok(Some(run.payload() + 1)))
        .last("ship", move |run: Message<u32>| {
            ready(sender.send(*run.payload()).map_err(HandlerError::from))
        })
        .start()
        .await?;
    pipeline.send(&1).await?;
    ensure!(tokio::time::timeout(DEADLINE, ended.recv()).await? == Some(2));
    Ok(pipeline.close().await?)
}

async fn tables<DB: SqlDatabase>(round: u32, mq: &Client, pool: &Pool<DB>) -> Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let keys = SqlIdempotency::new(pool.clone());
    keys.create_table_if_absent().await?;
    idempotency(round, mq, keys).await?;
    typed_inbox(round, mq, pool).await?;
    ensure!(refunds::handle_copies(pool).await? == if round == 0 { 2 } else { 0 });
    let checkpoints = SqlStreamCheckpoints::new(pool.clone());
    checkpoints.create_table_if_absent().await?;
    ensure!(checkpoints.load_or_insert("events", "audit", round.into()).await? == 0);
    let registry = SqlSchemaRegistry::new(pool.clone());
    registry.create_table_if_absent().await?;
    // Each round adds a schema, and finds those of the earlier rounds.
    for version in 0..=round {
        let schema = format!(r#"{{"type": "fixed", "name": "Order", "size": {version}}}"#);
        let id = registry.register("Order", &SchemaFormat::Avro, &schema).await?;
        ensure!(registry.by_id(id).await?.is_some_and(|known| known.definition == schema));
    }
    ensure!(registry.all().await?.len() == round as usize + 1);

    let timers = service::timer_outbox(pool)?;
    timers.create_table_if_absent().await?;
    service::set_timer(pool, mq, KEYS[0], DECADES).await?;
    service::schedule(mq, &timers, "rarely", DECADES).await?;
    ensure!(timers.waiting_timers(None, 10).await?.len() == 2, "each replaces its earlier record");

    outbox(round, mq, pool).await?;
    sagas(round, mq, pool).await?;
    if let Some(before) = round.checked_sub(1) {
        visits::finish(pool, mq, &format!("{before}-")).await?;
        quotas::finish(pool, &format!("{before}-")).await?;
        couriers::finish(pool, &format!("{before}-")).await?;
        own_commit::finish(pool, mq, &format!("{before}-")).await?;
        properties::finish(pool, &format!("{before}-")).await?;
        stamps::finish(pool, &format!("{before}-")).await?;
        limits::finish(pool, &format!("{before}-")).await?;
        parcels::finish(pool, &format!("{before}-")).await?;
    }
    visits::leave(pool, mq, &format!("{round}-")).await?;
    quotas::leave(pool, &format!("{round}-")).await?;
    couriers::leave(pool, &format!("{round}-")).await?;
    own_commit::leave(pool, &format!("{round}-")).await?;
    properties::leave(pool, &format!("{round}-")).await?;
    stamps::leave(pool, &format!("{round}-")).await?;
    limits::leave(pool, &format!("{round}-")).await?;
    parcels::leave(pool, &format!("{round}-")).await
}

async fn portable_tables(round: u32, url: &str) -> Result<()> {
    if let Some(before) = round.checked_sub(1) {
        portable::finish(url, &format!("{before}-")).await?;
        portable::finish_own_commit(url, &format!("{before}-")).await?;
        portable::finish_properties(url, &format!("{before}-")).await?;
    }
    portable::leave(url, &format!("{round}-")).await?;
    portable::leave_properties(url, &format!("{round}-")).await?;
    portable::leave_own_commit(url, &format!("{round}-")).await
}

/// The messages of the earlier rounds are duplicates.
async fn idempotency<DB: SqlDatabase>(
    round: u32,
    mq: &Client,
    keys: SqlIdempotency<DB>,
) -> Result<()> {
    let (sender, handled) = std::sync::mpsc::channel();
    let handler =
        move |it: Message<u32>| ready(sender.send(*it.payload()).map_err(HandlerError::from));
    let consumer = mq.consumer("large").idempotent(keys).start(handler).await?;
    for id in 0..=round {
        mq.send_to_queue("large", &id).id(id.to_string()).await?;
    }
    let mut ids = Vec::new();
    eventually("the new one is handled", DEADLINE, async || {
        ids.extend(handled.try_iter());
        ids.contains(&round) && consumer.counters().duplicates == u64::from(round)
    })
    .await;
    ensure!(ids == [round]);
    Ok(consumer.close().await?)
}

/// Each round repeats the messages of the earlier ones, and adds one of each type.
async fn typed_inbox<DB: SqlDatabase>(round: u32, mq: &Client, pool: &Pool<DB>) -> Result<()> {
    service::typed_inbox(pool)?.create_table_if_absent().await?;
    let consumer = service::subscribe_with_inbox(pool, mq).await?;
    for number in 0..=round {
        for message_type in TYPES {
            let id = format!("{message_type} {number}");
            mq.send_to_queue("payments", &1).id(id).message_type(message_type).await?;
        }
    }
    eventually("only the new ones are stored", DEADLINE, async || {
        let Ok(inbox) = service::typed_inbox(pool) else { return false };
        let stored = inbox.counts().await.map(|counts| counts.confirmed);
        let repeats = 2 * u64::from(round);
        stored.ok() == Some(repeats + 2) && consumer.counters().duplicates == repeats
    })
    .await;
    Ok(consumer.close().await?)
}

async fn outbox<DB: SqlDatabase>(round: u32, mq: &Client, pool: &Pool<DB>) -> Result<()> {
    let outbox = SqlOutbox::new(pool.clone());
    outbox.create_table_if_absent().await?;
    let relay = OutboxRelay::builder(mq, outbox.clone()).order(RelayOrder::PerOrderingKey).build();
    relay.drain().await?;
    relay.close().await?;
    if let Some(before) = round.checked_sub(1) {
        service::receive(mq, "orders", Json, &[&before.to_string()]).await?;
    }
    let (id, orders) = (round.to_string(), mq.publisher("", "orders"));
    let order = order(&id);
    let record = orders.record(&order).id(id).message_type("OrderPlaced").version(3);
    let record = record.correlation_id("checkout").headers(service::headers());
    let mut transaction = pool.begin().await?;
    outbox.add(&mut transaction, &record.ordering_key(KEYS[0]).await?).await?;
    Ok(transaction.commit().await?)
}

async fn sagas<DB: SqlDatabase>(round: u32, mq: &Client, pool: &Pool<DB>) -> Result<()> {
    SqlSagaStore::new(pool.clone()).create_table_if_absent().await?;
    let (trip, city) = (service::trip(pool, mq, |_| ready(Ok(())))?, "Lima".to_owned());
    let worker = trip.worker().poll(Duration::from_millis(50)).start();
    if let Some(before) = round.checked_sub(1).map(|it| it.to_string()) {
        service::book_room(pool, &trip, &before, 101).await?;
        ensure!(trip.run(&before, &city).await?.is_complete());
        let charge = service::charge(pool, |_| Ok(()))?;
        ensure!(charge.run("stranded", &100).await?.is_complete());
    }
    let id = round.to_string();
    ensure!(trip.start(&id, &city).await? == acemq::saga::SagaBegun::New);
    eventually("it waits", DEADLINE, async || {
        matches!(trip.instances().find(&id).await, Ok(Some(it)) if it.status == SagaStatus::Waiting)
    })
    .await;
    Ok(worker.close().await?)
}

mod on_demand {
    use super::*;

    #[tokio::test]
    #[ignore = "the rollback test runs it in the previous release"]
    async fn second() -> Result<()> {
        run(1, &env::var("ACEMQ_ROUND_BROKER")?, &env::var("ACEMQ_ROUND_DATABASES")?).await
    }
}
