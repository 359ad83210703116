//! Without `transactions_set_role`, refused work waits for its grant.

use std::time::Duration;

use acemq::{
    Message, RetryPolicy, Saga, consume::Router, outbox::OutboxStore as _, saga::StepContext,
    testing::MemoryBroker,
};
use acemq_sql::{PostgresOutbox, PostgresTx};
use sqlx::Executor as _;
use testkit::{eventually, logs};

use super::ROLE_WITHOUT_GRANT;
use crate::support::{postgres::Database, record};

const SOON: Duration = Duration::from_secs(60);

async fn add(outbox: &PostgresOutbox, tx: &mut PostgresTx, id: &str) -> anyhow::Result<()> {
    tx.execute(ROLE_WITHOUT_GRANT).await?;
    outbox.add(tx, &record(id)).await?;
    tx.execute("RESET ROLE").await?;
    Ok(())
}

async fn book(
    outbox: PostgresOutbox,
    order: Message<u32>,
    tx: &mut PostgresTx,
) -> anyhow::Result<()> {
    add(&outbox, tx, &format!("book #{}", order.attempt())).await
}

async fn ship(
    (): (),
    step: StepContext<PostgresOutbox>,
    tx: &mut PostgresTx,
) -> anyhow::Result<()> {
    add(step.state(), tx, &format!("ship #{}", step.attempt())).await
}

// promise: SG-7
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn refused_message_and_step_wait_for_grant_by_default() {
    let database = Database::create().await;
    let (log, _guard) = logs::of_this_thread();
    let (outbox, broker) = (database.outbox().await, MemoryBroker::new());
    let mq = acemq::connect(broker.url()).await.unwrap();
    let router = Router::with_state(outbox.clone()).on("orders", book);
    let orders = mq.subscribe("orders", router).retry(RetryPolicy::none());
    let orders = orders.in_transaction(database.idempotency().await).await.unwrap();
    let saga = Saga::durable("shipping", database.sagas().await).with_state(outbox.clone());
    let saga = saga.transactional_step("ship", ship).retry(RetryPolicy::none()).build().unwrap();
    let worker = saga.worker().owned_by(&mq).start();

    mq.send_to_queue("orders", &1).await.unwrap();
    let _ = saga.start("o-1", &()).await.unwrap();
    eventually("both are deferred", SOON, async || {
        orders.counters().in_progress > 0 && !log.lines_with(&["a step is deferred"]).is_empty()
    })
    .await;

    database.execute("GRANT SELECT, INSERT ON acemq_outbox TO pg_database_owner").await;
    eventually("both succeed", SOON, async || {
        (orders.counters().acknowledged, worker.counters().completed) == (1, 1)
    })
    .await;
    assert_eq!(outbox.pending_count().await.unwrap(), 2);
    assert_eq!(outbox.entries(&["book #1", "ship #1"]).await.unwrap().len(), 2);
    mq.close().await.unwrap();
}
