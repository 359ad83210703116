//! Many calls are refused at once, while each holds one of few connections.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{
    ErrorKind, Message, RetryPolicy, Saga, consume::Router, saga::StepContext,
    testing::MemoryBroker,
};
use acemq_sql::{
    PostgresIdempotency, PostgresOutbox, PostgresSagaStore, PostgresTx, SqlDatabase, SqlOutbox,
};
use futures_util::future::join_all;
use sqlx::{Executor, MySqlPool, PgPool, Pool, mysql::MySqlPoolOptions};
use testkit::{MariaDbDatabase, PgBouncer, PostgresDatabase, eventually, unique};

use super::{ROLE_WITHOUT_GRANT, execute};
use crate::support::record;

const SOON: Duration = Duration::from_secs(60);
/// If each held one of a default pool's ten connections for a second, the pool's 30 s would expire.
const REQUESTS: usize = 400;
const NO_TENANT: &str = "SELECT 1";
const RENAME: &str = "ALTER TABLE acemq_outbox RENAME TO away";

/// A web request, whose transaction begins with `first`. Fails the test if it gets no connection.
async fn request<DB: SqlDatabase>(
    pool: &Pool<DB>,
    outbox: &SqlOutbox<DB>,
    first: &'static str,
) -> acemq::Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let mut tx = pool.begin().await.unwrap();
    tx.execute(first).await.unwrap();
    outbox.add(&mut tx, &record(&unique("order"))).await?;
    tx.commit().await.unwrap();
    Ok(())
}

/// An outbox for tenants with their own roles, which has been used.
async fn outbox<DB: SqlDatabase>(pool: &Pool<DB>) -> SqlOutbox<DB>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let outbox = SqlOutbox::new(pool.clone()).transactions_set_role();
    outbox.create_table_if_absent().await.unwrap();
    request(pool, &outbox, NO_TENANT).await.unwrap();
    outbox
}

/// Runs `healthy` behind a burst of requests, each of which must be refused with `kind`.
async fn behind_burst<DB: SqlDatabase>(
    pool: &Pool<DB>,
    outbox: &SqlOutbox<DB>,
    (first, kind): (&'static str, ErrorKind),
    healthy: impl Future<Output = ()>,
) where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let burst = join_all((0..REQUESTS).map(|_| request(pool, outbox, first)));
    let (refusals, ()) = tokio::join!(biased; burst, healthy);
    for refusal in refusals {
        assert_eq!(refusal.unwrap_err().kind(), kind);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn refused_tenant_does_not_starve_web_requests() {
    let database = PostgresDatabase::create().await;
    let pool = PgPool::connect(database.url()).await.unwrap();
    let outbox = outbox(&pool).await;
    let healthy = async { request(&pool, &outbox, NO_TENANT).await.unwrap() };
    behind_burst(&pool, &outbox, (ROLE_WITHOUT_GRANT, ErrorKind::Refused), healthy).await;
}

async fn serve_without_outbox<DB: SqlDatabase>(pool: Pool<DB>)
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let outbox = outbox(&pool).await;
    execute(&pool, RENAME).await;
    behind_burst(&pool, &outbox, (NO_TENANT, ErrorKind::NotFound), execute(&pool, "SELECT 1"))
        .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn missing_outbox_does_not_starve_web_requests() {
    let database = PostgresDatabase::create().await;
    serve_without_outbox(PgPool::connect(database.url()).await.unwrap()).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn missing_outbox_does_not_starve_web_requests_on_mariadb() {
    let database = MariaDbDatabase::create().await;
    serve_without_outbox(MySqlPool::connect(database.url()).await.unwrap()).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn refusals_cost_no_login_on_mariadb() {
    const POOL_SIZE: u32 = 4;
    let database = MariaDbDatabase::create().await;
    let logins = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&logins);
    let options = MySqlPoolOptions::new().max_connections(POOL_SIZE).after_connect(move |_, _| {
        counted.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { Ok(()) })
    });
    let pool = options.connect(database.url()).await.unwrap();
    let outbox = outbox(&pool).await;
    execute(&pool, RENAME).await;
    for _ in 0..50 {
        let refusal = request(&pool, &outbox, NO_TENANT).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::NotFound, "{refusal}");
    }
    let logins = logins.load(Ordering::Relaxed);
    assert!(logins <= POOL_SIZE, "{logins} logins");
}

/// The payload says whether the job's tenant lacks the grant.
async fn book(
    outbox: PostgresOutbox,
    job: Message<bool>,
    tx: &mut PostgresTx,
) -> anyhow::Result<()> {
    if *job.payload() {
        tx.execute(ROLE_WITHOUT_GRANT).await?;
    }
    Ok(outbox.add(tx, &record(job.id())).await?)
}

/// Eight handlers get 60 jobs of a refused tenant, and then 100 of the others.
async fn handle_jobs(pool: PgPool) {
    let inbox = PostgresIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await.unwrap();
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    let router = Router::with_state(outbox(&pool).await).on("jobs", book);
    let jobs = mq.subscribe("jobs", router).concurrency(8);
    let jobs = jobs.retry(RetryPolicy::fixed(2, Duration::ZERO)).in_transaction(inbox);
    let jobs = jobs.await.unwrap();
    for number in 0..160 {
        mq.send_to_queue("jobs", &(number < 60)).await.unwrap();
    }
    eventually("the others' jobs are done", SOON, async || jobs.counters().acknowledged == 100)
        .await;
    eventually("the refused jobs have used their attempts", SOON, async || {
        broker.queue("jobs.dlq").unwrap().len() == 60
    })
    .await;
    mq.close().await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn refused_jobs_do_not_starve_handlers_behind_pooler() {
    let database = PostgresDatabase::create().await;
    let settings = [
        "pool_mode = transaction",
        "default_pool_size = 4",
        "ignore_startup_parameters = extra_float_digits",
    ];
    let pooler = PgBouncer::in_front_of(database.url(), &settings).await;
    handle_jobs(PgPool::connect(&pooler.url()).await.unwrap()).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn concurrently_refused_jobs_use_their_attempts() {
    let database = PostgresDatabase::create().await;
    handle_jobs(PgPool::connect(database.url()).await.unwrap()).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn concurrently_refused_steps_compensate() {
    const INSTANCES: u64 = 24;
    let database = PostgresDatabase::create().await;
    let pool = PgPool::connect(database.url()).await.unwrap();
    let sagas = PostgresSagaStore::new(pool.clone());
    sagas.create_table_if_absent().await.unwrap();
    let ship = async |(): (), step: StepContext<PostgresOutbox>, tx: &mut PostgresTx| {
        tx.execute(ROLE_WITHOUT_GRANT).await?;
        anyhow::Ok(step.state().add(tx, &record(step.id())).await?)
    };
    let saga = Saga::durable("shipping", sagas).with_state(outbox(&pool).await);
    let saga = saga.transactional_step("ship", ship).retry(RetryPolicy::fixed(1, Duration::ZERO));
    let saga = saga.build().unwrap();
    for id in 0..INSTANCES {
        let _ = saga.start(&id.to_string(), &()).await.unwrap();
    }
    let worker = saga.worker().concurrency(8).start();
    eventually("all are compensated", SOON, async || worker.counters().compensated == INSTANCES)
        .await;
    worker.close().await.unwrap();
}
