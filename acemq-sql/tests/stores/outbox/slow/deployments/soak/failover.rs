//! The primary becomes read-only, and its address leads to a new one while old connections stay.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use acemq::{
    HandlerError, Message, OutboxRelay, Queue,
    consume::Transactional as _,
    outbox::{OutboxStore, RelayOrder, RelayState},
    saga::store::TransactionalSagaStore,
};
use acemq_sql::{SqlDatabase, SqlIdempotency, SqlOutbox, SqlSagaStore};
use sqlx::{Executor, MySqlPool, PgPool, Pool, pool::PoolOptions};
use testkit::{OwnMySql, OwnPostgres, Proxy, eventually};

use super::{SOON, STORES, add, broker, create_tables, execute, exercise};

/// From the new primary being reachable until everything has resumed.
const RESUMED: Duration = Duration::from_secs(10);
const MESSAGES: usize = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn stores_resume_on_promoted_postgres_standby() {
    let primary = OwnPostgres::start().await;
    let old = PgPool::connect(&primary.url()).await.unwrap();
    create_tables(&old).await;
    let standby = primary.standby().await;
    let new = PgPool::connect(&standby.url()).await.unwrap();
    fail_over(&primary.url(), &standby.url(), async || {
        execute(&old, "ALTER SYSTEM SET default_transaction_read_only = on").await;
        execute(&old, "SELECT pg_reload_conf()").await;
        execute(&new, "SELECT pg_promote()").await;
        new.clone()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MySQL"]
async fn stores_fail_over_from_read_only_mysql() {
    let (first, second) = (OwnMySql::start(), OwnMySql::start());
    let old = MySqlPool::connect(&first.root_url()).await.unwrap();
    let new = MySqlPool::connect(&second.url()).await.unwrap();
    create_tables(&old).await;
    create_tables(&new).await;
    fail_over(&first.url(), &second.url(), async || {
        execute(&old, "SET GLOBAL super_read_only = ON").await;
        new.clone()
    })
    .await;
}

/// A pool whose connections are all open.
async fn full_pool<DB: SqlDatabase>(url: &str) -> Pool<DB> {
    let pool = PoolOptions::new().max_connections(4).connect(url).await.unwrap();
    let mut connections = Vec::new();
    for _ in 0..4 {
        connections.push(pool.acquire().await.unwrap());
    }
    drop(connections);
    pool
}

/// `demote` makes the old server read-only, and returns a pool on the new primary.
async fn fail_over<DB: SqlDatabase>(old: &str, new: &str, demote: impl AsyncFnOnce() -> Pool<DB>)
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let address = Proxy::in_front_of(old).await;
    // Each has its own pool, so that none profits from another's recovery.
    let pool = async || full_pool::<DB>(&address.url_for(old)).await;
    let (broker, mq) = broker().await;
    mq.declare_queue(&Queue::new("work")).await.unwrap();
    let strict = OutboxRelay::builder(&mq, SqlOutbox::new(pool().await)).order(RelayOrder::Strict);
    let strict = strict.start();
    let relaxed = OutboxRelay::builder(&mq, SqlOutbox::new(pool().await)).start();
    let handled = Arc::new(AtomicUsize::new(0));
    let counting = Arc::clone(&handled);
    let consumer = mq.consumer::<usize>("work").idempotent(SqlIdempotency::new(pool().await));
    let consumer = consumer.start(move |_: Message<usize>| {
        counting.fetch_add(1, Ordering::Relaxed);
        async { Ok::<_, HandlerError>(()) }
    });
    let consumer = consumer.await.unwrap();
    let sagas = SqlSagaStore::new(pool().await);
    let mut stores = Vec::new();
    for store in STORES {
        stores.push((store, pool().await));
    }
    let both_are = |is: fn(RelayState) -> bool| is(strict.state()) && is(relaxed.state());
    eventually("both are active", SOON, async || both_are(|it| it == RelayState::Active)).await;

    let primary = demote().await;
    let publisher = mq.publisher::<usize>("", "work");
    for n in 0..MESSAGES {
        publisher.send(&n).await.unwrap();
    }
    let is_failing = |state| matches!(state, RelayState::Failing { .. });
    eventually("both are failing", SOON, async || both_are(is_failing)).await;
    let outbox = SqlOutbox::new(primary.clone());
    add(&primary, &outbox, MESSAGES).await;

    address.redirect(new);
    eventually("all has resumed", RESUMED, async || {
        both_are(|it| it == RelayState::Active)
            && outbox.pending_count().await.unwrap() == 0
            && handled.load(Ordering::Relaxed) == MESSAGES
            // The lock moves when its heartbeat finds the old server read-only.
            && outbox.lead(Duration::ZERO).await.unwrap().is_none()
    })
    .await;
    assert_eq!(broker.queue("orders").unwrap().len(), MESSAGES);
    assert_eq!((strict.failed(), relaxed.failed()), (0, 0));
    for (store, stale) in stores {
        exercise(store, &stale).await.unwrap();
    }

    // A saga step's own write is the first to meet the old server, and runs again.
    for is_stale in [true, false] {
        let mut transaction = sagas.begin(SOON).await.unwrap();
        let written = (&mut *transaction).execute(sqlx::raw_sql("DELETE FROM acemq_saga")).await;
        assert_eq!(
            written.map_err(|error| sagas.is_conflict(&error)).err(),
            is_stale.then_some(true)
        );
        sagas.roll_back(transaction).await;
    }
    consumer.close().await.unwrap();
    assert_eq!(broker.queue("work.dlq").unwrap().len(), 0);
    mq.close().await.unwrap();
}
