//! One tenant is always refused, while the outbox also goes missing for everybody at seeded times.
//!
//! Every record names its attempt, so the other tenants' records are known in advance.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use acemq::{
    Message, RetryPolicy, Saga,
    consume::{OnFailure, Router},
    outbox::OutboxStore as _,
    saga::StepContext,
    testing::MemoryBroker,
};
use acemq_sql::{HandlerTransaction, SqlDatabase, SqlIdempotency, SqlOutbox, SqlSagaStore};
use sqlx::{
    AssertSqlSafe, Executor, MySqlConnection, MySqlPool, PgPool, Pool, mysql::MySqlPoolOptions,
    postgres::PgPoolOptions,
};
use testkit::{MariaDbDatabase, PgBouncer, PostgresDatabase, eventually};
use tokio::time::sleep;

use super::{ROLE_WITHOUT_GRANT, execute};
use crate::support::record;

const SOON: Duration = Duration::from_secs(60);
const OUTAGES: u64 = 3;
const TENANTS: u64 = 4;
const ORDERS_PER_OUTAGE: u64 = 2 * TENANTS;

struct Shop<DB: SqlDatabase> {
    outbox: SqlOutbox<DB>,
    /// Selects the tenant that is refused.
    select_tenant: &'static str,
    /// How often the other tenants were refused.
    disturbed: AtomicU64,
}

fn is_refused(order: u64) -> bool {
    order.is_multiple_of(TENANTS)
}

impl<DB: SqlDatabase> Shop<DB>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    async fn add(
        &self,
        tx: &mut HandlerTransaction<DB>,
        order: u64,
        id: &str,
    ) -> anyhow::Result<()> {
        if is_refused(order) {
            tx.execute(self.select_tenant).await?;
        }
        let added = self.outbox.add(tx, &record(id)).await;
        self.disturbed.fetch_add((added.is_err() && !is_refused(order)).into(), Ordering::Relaxed);
        Ok(added?)
    }

    async fn book(
        shop: Arc<Self>,
        order: Message<u64>,
        tx: &mut HandlerTransaction<DB>,
    ) -> anyhow::Result<()> {
        let id = format!("book {} #{}", order.payload(), order.attempt());
        shop.add(tx, *order.payload(), &id).await
    }

    async fn ship(
        order: u64,
        step: StepContext<Arc<Self>>,
        tx: &mut HandlerTransaction<DB>,
    ) -> anyhow::Result<()> {
        step.state().add(tx, order, &format!("ship {order} #{}", step.attempt())).await
    }
}

async fn serve<DB: SqlDatabase>(pool: Pool<DB>, select_tenant: &'static str, seed: u64)
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let mut random = fastrand::Rng::with_seed(seed);
    let outbox = SqlOutbox::new(pool.clone()).transactions_set_role();
    let inbox = SqlIdempotency::new(pool.clone());
    let sagas = SqlSagaStore::new(pool.clone());
    outbox.create_table_if_absent().await.unwrap();
    inbox.create_table_if_absent().await.unwrap();
    sagas.create_table_if_absent().await.unwrap();
    let shop = Arc::new(Shop { outbox, select_tenant, disturbed: AtomicU64::new(0) });
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    let router = Router::with_state(Arc::clone(&shop)).on("orders", Shop::book);
    let orders = mq.subscribe("orders", router).ordered().on_failure(OnFailure::skip());
    let orders = orders.concurrency(2).in_transaction(inbox).await.unwrap();
    let saga = Saga::durable("shipping", sagas).with_state(Arc::clone(&shop));
    let saga = saga
        .transactional_step("ship", Shop::ship)
        .retry(RetryPolicy::fixed(1, Duration::ZERO))
        .build()
        .unwrap();
    let worker = saga.worker().owned_by(&mq).start();

    let place = async |order: u64| {
        let tenant = (order % TENANTS).to_string();
        mq.send_to_queue("orders", &order).ordering_key(tenant).await.unwrap();
        let _ = saga.start(&order.to_string(), &order).await.unwrap();
    };
    let mut placed = 0;
    for _ in 0..OUTAGES {
        let before_outage = random.u64(1..ORDERS_PER_OUTAGE);
        for n in 0..ORDERS_PER_OUTAGE {
            if n == before_outage {
                execute(&pool, "ALTER TABLE acemq_outbox RENAME TO away").await;
            }
            place(placed).await;
            placed += 1;
        }
        eventually("the outage affects another tenant", SOON, async || {
            shop.disturbed.load(Ordering::Relaxed) > 0
        })
        .await;
        sleep(Duration::from_millis(random.u64(..200))).await;
        execute(&pool, "ALTER TABLE away RENAME TO acemq_outbox").await;
        eventually("every order has ended", SOON, async || {
            let (handled, run) = (orders.counters(), worker.counters());
            handled.acknowledged + handled.rejected + handled.dead_lettered == placed
                && run.completed + run.compensated == placed
        })
        .await;
        shop.disturbed.store(0, Ordering::Relaxed);
    }

    let others = Vec::from_iter((0..placed).filter(|order| !is_refused(*order)));
    let served = others.len() as u64;
    assert_eq!((orders.counters().acknowledged, worker.counters().completed), (served, served));
    assert_eq!(shop.outbox.pending_count().await.unwrap(), 2 * served);
    for order in others {
        for id in [format!("book {order} #1"), format!("ship {order} #1")] {
            assert_eq!(shop.outbox.entries(&[&id]).await.unwrap().len(), 1, "{id}");
        }
    }
    mq.close().await.unwrap();
}

// promise: SG-7
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn refused_tenant_changes_no_other_effect() {
    let database = PostgresDatabase::create().await;
    serve(PgPool::connect(database.url()).await.unwrap(), ROLE_WITHOUT_GRANT, 1).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn refused_tenant_changes_no_other_effect_in_pool_of_one() {
    let database = PostgresDatabase::create().await;
    let pool = PgPoolOptions::new().max_connections(1).connect(database.url()).await.unwrap();
    serve(pool, ROLE_WITHOUT_GRANT, 2).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn refused_tenant_changes_no_other_effect_behind_pooler() {
    let database = PostgresDatabase::create().await;
    let settings = ["pool_mode = transaction", "ignore_startup_parameters = extra_float_digits"];
    let pooler = PgBouncer::in_front_of(database.url(), &settings).await;
    serve(PgPool::connect(&pooler.url()).await.unwrap(), ROLE_WITHOUT_GRANT, 3).await;
}

/// `USE` outlasts its transaction, so the pool undoes it.
async fn pool_that_resets(url: &str) -> MySqlPool {
    async fn reset(connection: &mut MySqlConnection, database: String) -> sqlx::Result<bool> {
        connection.execute(AssertSqlSafe(format!("USE {database}"))).await.map(|_| true)
    }
    let database = url.rsplit('/').next().unwrap().to_owned();
    let options = MySqlPoolOptions::new()
        .before_acquire(move |connection, _| Box::pin(reset(connection, database.clone())));
    options.connect(url).await.unwrap()
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn refused_tenant_changes_no_other_effect_on_mariadb() {
    let database = MariaDbDatabase::create().await;
    serve(pool_that_resets(database.url()).await, "USE information_schema", 4).await;
}
