//! The previous release relays this release's records, alone and beside this one.

use std::{env, future::ready, time::Duration};

use acemq::{HandlerError, Message, outbox::OutboxStore as _, topology::Queue};
use acemq_sql::PostgresOutbox;
use anyhow::{Context as _, Result, ensure};
use sqlx::PgPool;
use testkit::{BrokerVersion, PostgresDatabase, VirtualHost, eventually};
use tokio::{process::Command, sync::mpsc, time::timeout};

use crate::{DEADLINE, relay};

const RECORDS: u32 = 50;
const HOUR: Duration = Duration::from_hours(1);

#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn either_relay_publishes_records_with_properties_once() -> Result<()> {
    let previous = env::var_os("ACEMQ_PREVIOUS").context("run scripts/check-rollback")?;
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let database = PostgresDatabase::create().await;
    let pool = PgPool::connect(database.url()).await?;
    let outbox = PostgresOutbox::new(pool.clone());
    outbox.create_table_if_absent().await?;
    let mq = acemq::connect(host.url()).await?;
    mq.declare_queue(&Queue::new("orders")).await?;
    let (sender, mut received) = mpsc::unbounded_channel();
    let handler = move |order: Message<u32>| ready(sender.send(order).map_err(HandlerError::from));
    let _consumer = mq.consumer("orders").start(handler).await?;
    let orders = mq.publisher::<u32>("", "orders").priority(7).expiration(HOUR).app_id("shop");

    // Relays a backlog, and checks its messages.
    let mut round = async || {
        let mut transaction = pool.begin().await?;
        for number in 0..RECORDS {
            outbox.add(&mut transaction, &orders.record(&number).await?).await?;
        }
        transaction.commit().await?;
        let mut numbers = Vec::new();
        for _ in 0..RECORDS {
            let order = timeout(DEADLINE, received.recv()).await?.context("the consumer ended")?;
            let set = order.properties();
            ensure!((set.priority(), set.app_id()) == (Some(7), Some("shop")), "{set:?}");
            // A relay may deduct the time in the outbox.
            ensure!(
                set.expiration().is_some_and(|left| (HOUR / 2..=HOUR).contains(&left)),
                "{set:?}"
            );
            ensure!(order.headers().is_empty(), "{:?}", order.headers());
            numbers.push(order.into_payload());
        }
        numbers.sort_unstable();
        ensure!(numbers.into_iter().eq(0..RECORDS), "a record is missing or repeated");
        anyhow::Ok(())
    };

    let _previous = Command::new(previous)
        .args(["--ignored", "--exact", "relay::on_demand::relays_until_it_is_killed"])
        .env("ACEMQ_RELAY_BROKER", host.url())
        .env("ACEMQ_RELAY_DATABASE", database.url())
        .kill_on_drop(true)
        .spawn()?;
    round().await?;

    let current = relay::start(&mq, &pool);
    let share = async {
        let mut total = 0;
        while current.published() == 0 || current.published() == total {
            round().await?;
            total += u64::from(RECORDS);
            // A message can arrive before its relay has counted it.
            eventually("all are marked", DEADLINE, async || {
                outbox.pending_count().await.is_ok_and(|pending| pending == 0)
            })
            .await;
        }
        anyhow::Ok(())
    };
    timeout(DEADLINE, share).await.context("one relay has published every record")??;
    Ok(mq.close().await?)
}
