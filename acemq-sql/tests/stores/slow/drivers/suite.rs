//! The tests of every client.

use std::time::Duration;

use acemq::{
    BoxError, ErrorKind, OutboxRecord,
    consume::{RateLimit, TransactionClaim, Transactional as _, TransactionalStore},
    idempotency::TypedKey,
    saga::store::TransactionalSagaStore,
    streams::{StreamCheckpointStore as _, TransactionalCheckpointStore as _},
};
use acemq_sql::{
    PostgresIdempotency, PostgresOutbox, PostgresSagaStore, PostgresStreamCheckpoints,
    driver::{self, Execute as _, Tx, conformance::Case},
};
use testkit::{PgBouncer, eventually};
use tokio::time::timeout;

use super::{Client, POOL_SIZE};
use crate::saga::step_endings;

pub(super) const SOON: Duration = Duration::from_secs(60);

pub(super) async fn outbox(url: &str) -> PostgresOutbox {
    let outbox = PostgresOutbox::new(driver::connect(url).await.unwrap());
    outbox.create_table_if_absent().await.unwrap();
    outbox
}

pub(super) async fn inbox<C: Client>(url: &str, pool: &C) -> driver::Idempotency<C> {
    let inbox = PostgresIdempotency::new(driver::connect(url).await.unwrap()).driver(pool.clone());
    inbox.create_table_if_absent().await.unwrap();
    inbox
}

async fn begin<C: Client>(inbox: &driver::Idempotency<C>, key: &str) -> Tx<C> {
    match inbox.begin(&TypedKey::untyped(key), SOON).await.unwrap().unwrap() {
        TransactionClaim::Owned(transaction) => transaction,
        other => panic!("{key} is {other:?}"),
    }
}

pub(super) async fn rate_limit_is_shared<C: Client>(url: &str) {
    let pool = C::connect(url).await.unwrap();
    let hourly = |inbox| RateLimit::new(1, Duration::from_hours(1)).shared(inbox, "api");
    hourly(inbox(url, &pool).await).acquire_within(SOON).await.unwrap();
    let refused = hourly(inbox(url, &pool).await).acquire_within(SOON).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Timeout);
}

pub(super) async fn conforms<C: Client>(url: &str) {
    for case in Case::ALL {
        case.run(url, C::connect).await.unwrap();
    }
}

pub(super) async fn conforms_behind_pgbouncer<C: Client>(url: &str) {
    let pooler = pooler::<C>(url).await;
    conforms::<C>(&pooler.url()).await;
}

pub(super) async fn anyhow_errors_are_classified<C: Client>(url: &str) {
    let inbox = inbox(url, &C::connect(url).await.unwrap()).await;
    for (code, message, is_conflict, is_contention) in [
        ("40001", "could not serialize access", true, true),
        ("55P03", "canceling statement due to lock timeout", true, true),
        ("25006", "the transaction is read-only", true, false),
        ("23505", "a duplicate key", false, false),
    ] {
        let mut tx = begin(&inbox, "o-1").await;
        let raise = format!("DO $$ BEGIN RAISE '{message}' USING ERRCODE = '{code}'; END $$");
        let error = BoxError::from(C::execute(&mut tx, &raise).await.unwrap_err());
        let found = (inbox.is_conflict(&*error), inbox.is_contention(&*error));
        assert_eq!(found, (is_conflict, is_contention), "{code}");
        inbox.roll_back(tx).await;
    }
}

pub(super) async fn uuid_and_jsonb_columns_are_read<C: Client>(url: &str) {
    outbox(url).await;
    let pool = driver::connect(url).await.unwrap();
    let alter = "ALTER TABLE acemq_outbox ALTER id TYPE uuid USING id::uuid, \
        ALTER headers TYPE jsonb USING headers::jsonb";
    sqlx::raw_sql(alter).execute(&pool).await.unwrap();
    let (outbox, envelope) = (PostgresOutbox::new(pool), acemq::Envelope::new("order.placed"));
    let record = |key| OutboxRecord::new("shop", key, "text/plain", "o-1", &envelope).unwrap();
    let mut tx = Tx::for_test(&C::connect(url).await.unwrap()).await.unwrap();
    for _ in 0..2 {
        outbox.add(&mut tx, &record("a")).await.unwrap();
    }
    assert_eq!(outbox.add(&mut tx, &record("b")).await.unwrap_err().kind(), ErrorKind::Conflict);
    let [read] = &outbox.records(&mut tx).await.unwrap()[..] else { panic!("not one record") };
    assert_eq!((read.id(), read.headers()), (envelope.id(), record("a").headers()));
}

pub(super) async fn read_only_connection_is_replaced<C: Client>(url: &str) {
    let pool = C::connect(url).await.unwrap();
    let inbox = inbox(url, &pool).await;
    // A connection like one to a former primary.
    let mut stale = pool.begin_transaction().await.unwrap();
    stale.run_script("SET default_transaction_read_only = on").await.unwrap();
    let session = "SET application_name = 'stale'";
    stale.run_script(session).await.unwrap();
    C::release(stale).await.unwrap();
    let direct = driver::connect(url).await.unwrap();
    eventually("the stale session is closed", SOON, async || {
        drop(begin(&inbox, "o-1").await);
        sessions(&direct, "application_name = 'stale'").await == 0
    })
    .await;
}

pub(super) async fn stores_share_limit_of_one_pool<C: Client>(url: &str) {
    let pool = C::connect(url).await.unwrap();
    let (first, second) = (inbox(url, &pool).await, inbox(url, &pool).await);
    let mut held = Vec::new();
    for key in 1..POOL_SIZE {
        held.push(begin(&first, &key.to_string()).await);
    }
    let mut waiting = std::pin::pin!(begin(&second, "last"));
    assert!(timeout(Duration::from_millis(500), &mut waiting).await.is_err());
    // The spare connection serves the handlers' own queries.
    drop(timeout(SOON, pool.begin_transaction()).await.unwrap().unwrap());
    held.pop();
    waiting.await;
}

pub(super) async fn cancelled_begin_leaves_no_transaction<C: Client>(url: &str) {
    let inbox = inbox(url, &C::connect(url).await.unwrap()).await;
    let direct = driver::connect(url).await.unwrap();
    for polls in 1..16 {
        // Leaves an idle connection, so that the polls are not spent on connecting.
        let tx = begin(&inbox, &format!("warm-{polls}")).await;
        inbox.commit(tx).await.unwrap();
        let key = TypedKey::untyped("o-1");
        let (mut begun, mut left) = (Box::pin(inbox.begin(&key, SOON)), polls);
        std::future::poll_fn(|context| {
            left -= 1;
            match begun.as_mut().poll(context).is_ready() || left == 0 {
                true => std::task::Poll::Ready(()),
                false => std::task::Poll::Pending,
            }
        })
        .await;
        drop(begun);
        let is_open = "state LIKE 'idle in transaction%'";
        eventually("it ends", SOON, async || sessions(&direct, is_open).await == 0).await;
    }
    begin(&inbox, "o-1").await;
}

pub(super) async fn step_can_choose_isolation_level<C: Client>(url: &str) {
    let store = PostgresSagaStore::new(driver::connect(url).await.unwrap());
    store.create_table_if_absent().await.unwrap();
    let store = store.driver(C::connect(url).await.unwrap());
    let mut tx = store.begin(SOON).await.unwrap();
    tx.run_script("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE").await.unwrap();
    let is_limited =
        "SELECT 1 / (current_setting('idle_in_transaction_session_timeout') = '65s')::int";
    C::execute(&mut tx, is_limited).await.unwrap();
}

pub(super) async fn restarted_stream_transaction_commits_under_tenant_role<C: Client>(url: &str) {
    let own = driver::connect(url).await.unwrap();
    let store = PostgresStreamCheckpoints::new(own.clone()).driver(C::connect(url).await.unwrap());
    store.create_table_if_absent().await.unwrap();
    let claim = store.begin("log", "reader", None, 0..=0, SOON).await.unwrap().unwrap();
    let TransactionClaim::Owned(mut transaction) = claim else { panic!("not claimed") };
    let handler = "ROLLBACK; BEGIN; CREATE TABLE orders (id INT); SET LOCAL ROLE pg_database_owner";
    transaction.run_script(handler).await.unwrap();
    store.commit(transaction).await.unwrap();
    assert_eq!(store.load("log", "reader").await.unwrap(), Some(1));
    sqlx::raw_sql("SELECT FROM orders").execute(&own).await.unwrap();
}

pub(super) async fn progress_commits_only_in_open_transaction<C: Client>(url: &str) {
    check_step_endings::<C>(url, url).await;
}

pub(super) async fn progress_commits_only_in_open_transaction_behind_pgbouncer<C: Client>(
    url: &str,
) {
    check_step_endings::<C>(url, &pooler::<C>(url).await.url()).await;
}

async fn check_step_endings<C: Client>(direct: &str, url: &str) {
    let store = PostgresSagaStore::new(driver::connect(url).await.unwrap());
    let store = store.driver(C::connect(url).await.unwrap());
    let execute = async |tx: &mut Tx<C>, sql: &'static str| _ = C::execute(tx, sql).await;
    step_endings::check(direct, &store, execute).await;
}

async fn pooler<C: Client>(url: &str) -> PgBouncer {
    let settings = [C::POOL_MODE, "ignore_startup_parameters = extra_float_digits"];
    PgBouncer::in_front_of(url, &settings).await
}

async fn sessions(pool: &sqlx::PgPool, condition: &str) -> i64 {
    let sql = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND {condition}"
    );
    sqlx::query_scalar(sqlx::AssertSqlSafe(sql)).fetch_one(pool).await.unwrap()
}
