//! Runs the recipes for sagas, parallel work, timers, routing, requests and passwords.

mod long_job;
mod repeated_request;
mod rotation;
mod routing;
mod sagas;

use acemq::{Client, OutboxRelay, consume::Router, testing::MemoryBroker};
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresSagaStore};
use anyhow::{Result, ensure};
use sqlx::PgPool;
use testkit::PostgresDatabase;

use crate::DEADLINE;

struct Service {
    broker: MemoryBroker,
    mq: Client,
    pool: PgPool,
    inbox: PostgresIdempotency,
    outbox: PostgresOutbox,
    store: PostgresSagaStore,
}

async fn with_service(test: impl AsyncFnOnce(&Service) -> Result<()>) -> Result<()> {
    let database = PostgresDatabase::create().await;
    let pool = PgPool::connect(database.url()).await?;
    let tables = include_str!("../../../../examples/recipes/tables.sql");
    sqlx::raw_sql(tables).execute(&pool).await?;
    let store = PostgresSagaStore::new(pool.clone());
    store.create_table_if_absent().await?;
    let inbox = PostgresIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    let outbox = PostgresOutbox::new(pool.clone());
    outbox.create_table_if_absent().await?;
    let broker = MemoryBroker::new();
    broker.watch_outbox(outbox.clone());
    let mq = acemq::connect(broker.url()).await?;
    let service = Service { broker, mq, pool, inbox, outbox, store };
    test(&service).await?;
    Ok(service.mq.close().await?)
}

mod parallel_work {
    use super::{DEADLINE, OutboxRelay, Service, ensure, with_service};

    manual::recipe!("parallel_work");

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn report_completes_with_its_last_page() -> anyhow::Result<()> {
        with_service(async |Service { broker, mq, pool, inbox, outbox, store }| {
            let saga = report(mq, outbox, store.clone())?;
            let texts = vec!["text".to_owned(); 20];
            broker.watch_saga(&saga);
            let _worker = saga.worker().owned_by(mq).start();
            for id in ["kept", "cancelled"] {
                let _ = saga.start(id, &texts).await?;
                crate::eventually("it waits", DEADLINE, async || {
                    matches!(saga.instances().find(id).await, Ok(Some(found)) if found.waits_until.is_some())
                })
                .await;
            }
            ensure!(saga.instances().cancel("cancelled", "").await? == acemq::saga::SagaResolution::Done);
            let _pages = subscribe(mq, &saga, inbox.clone()).await?;
            let _relay = OutboxRelay::builder(mq, outbox.clone()).start();
            ensure!(tokio::time::timeout(DEADLINE, saga.run("kept", &texts)).await??.is_complete());
            broker.wait_until_idle(DEADLINE).await?;
            let reports: Vec<String> =
                sqlx::query_scalar("SELECT report FROM pages").fetch_all(pool).await?;
            ensure!(reports == ["kept"; 20], "{reports:?}");
            Ok(())
        })
        .await
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn dead_page_ends_report_ahead_of_backlog() -> anyhow::Result<()> {
        const PAGES: usize = 600;
        with_service(async |Service { mq, pool, inbox, outbox, store, .. }| {
            let saga = report(mq, outbox, store.clone())?;
            let subscribe = || subscribe(mq, &saga, inbox.clone());
            subscribe().await?.close().await?;
            let _worker = saga.worker().owned_by(mq).start();
            let _relay = OutboxRelay::builder(mq, outbox.clone()).start();
            let mut texts = vec!["text".to_owned(); PAGES];
            texts[20].clear();
            let _ = saga.start("failing", &texts).await?;
            crate::holds(mq, "pages", PAGES.try_into()?).await;

            let pages = subscribe().await?;
            let result = tokio::time::timeout(DEADLINE, saga.run("failing", &texts)).await??;
            let handled = usize::try_from(pages.counters().acknowledged)?;
            pages.close().await?;
            ensure!(handled < PAGES / 2, "it ended after {handled} pages");
            let reason = result.failure().map(|failure| failure.reason());
            ensure!(reason.as_deref() == Some("cancelled: page 20 has failed"), "{reason:?}");
            let left: i64 =
                sqlx::query_scalar("SELECT count(*) FROM pages").fetch_one(pool).await?;
            ensure!(left == 0, "{left} pages are left");
            Ok(())
        })
        .await
    }
}

mod debounce {
    use super::{DEADLINE, OutboxRelay, Router, Service, ensure, with_service};

    manual::recipe!("debounce");

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn each_burst_of_concurrent_changes_is_indexed_once() -> anyhow::Result<()> {
        with_service(async |Service { broker, mq, pool, inbox, outbox, .. }| {
            sqlx::query("INSERT INTO products (id) VALUES ('p-1')").execute(pool).await?;
            let router = Router::with_state((mq.clone(), outbox.clone()));
            let products = mq.subscribe("products", router.on("products", changed).on_event(index));
            let _products = products.concurrency(8).in_transaction(inbox.clone()).await?;
            let _relay = OutboxRelay::builder(mq, outbox.clone()).start();
            for burst in 1..=3 {
                for _ in 0..8 {
                    mq.send_to_queue("products", "p-1").await?;
                }
                broker.wait_until_idle(DEADLINE).await?;
                outbox.fast_forward(QUIET).await?;
                broker.wait_until_idle(DEADLINE).await?;
                let indexed: i32 =
                    sqlx::query_scalar("SELECT indexed FROM products").fetch_one(pool).await?;
                ensure!(indexed == burst, "indexed {indexed} times after {burst} bursts");
            }
            Ok(())
        })
        .await
    }
}
