//! An inbox on a queue that keeps its own dead-letter exchange.

use std::time::Duration;

use acemq::{
    Message,
    consume::{ConsumerState, OnFailure, Router},
    testing::MemoryBroker,
};
use acemq_sql::{PostgresIdempotency, PostgresTx};
use anyhow::{Result, ensure};
use sqlx::postgres::PgPoolOptions;
use testkit::{PostgresDatabase, Proxy, eventually};
use tokio::sync::watch;

use crate::{DEADLINE, acknowledges};

/// Waits in its open transaction until the test cuts the connection.
async fn book(is_cut: watch::Sender<bool>, _: Message<u32>, tx: &mut PostgresTx) -> Result<()> {
    is_cut.subscribe().wait_for(|is_cut| *is_cut).await?;
    sqlx::query("INSERT INTO ledger VALUES (1)").execute(&mut **tx).await?;
    Ok(())
}

// promise: RT-10
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn database_outage_in_transaction_rejects_nothing() -> Result<()> {
    let database = PostgresDatabase::create().await;
    let mut network = Proxy::in_front_of(database.url()).await;
    // The outage shows only when the pool gives up, by default after 30 seconds.
    let options = PgPoolOptions::new().acquire_timeout(Duration::from_secs(5));
    let pool = options.connect(&network.url_for(database.url())).await?;
    sqlx::query("CREATE TABLE ledger (id int)").execute(&pool).await?;
    let inbox = PostgresIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    let is_cut = watch::Sender::new(false);
    let consumer = mq
        .subscribe("billing", Router::with_state(is_cut.clone()).on("order.placed", book))
        .consumer(|consumer| consumer.reject_failures(OnFailure::skip()))
        .consumer(|consumer| consumer.allow_missing_ids())
        .in_transaction(inbox)
        .await?;
    mq.send_to_queue("billing", &1).message_type("order.placed").await?;
    eventually("the handler runs", DEADLINE, async || is_cut.receiver_count() == 1).await;

    network.cut().await;
    is_cut.send_replace(true);
    let is_waiting = async || matches!(consumer.state(), ConsumerState::Waiting { .. });
    eventually("it waits for the database", DEADLINE, is_waiting).await;
    network.restore().await;

    acknowledges(&consumer, 1).await;
    ensure!(sqlx::query("SELECT id FROM ledger").fetch_all(&pool).await?.len() == 1);
    ensure!(broker.published().len() == 1);
    Ok(mq.close().await?)
}
