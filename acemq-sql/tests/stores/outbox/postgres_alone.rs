//! Behaviour specific to PostgreSQL, mainly `NOTIFY`.

use std::time::{Duration, Instant};

use acemq::{
    Client, Envelope, ErrorKind, Exchange, OutboxRecord, OutboxRelay, Queue, Topology,
    outbox::{ClaimRequest, OutboxStore, RelayOrder},
};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use testkit::eventually;

use super::database::{Database, Outbox, nowhere};
use crate::support::{changed, claim, ids, record, record_to};

const SOON: Duration = Duration::from_secs(20);
/// So long that only a notification can wake the relay.
const NEVER: Duration = Duration::from_secs(3_600);

async fn broker() -> Client {
    let mq = acemq::connect(format!("memory://{}", testkit::unique("notify"))).await.unwrap();
    let topology = Topology::new()
        .exchange(Exchange::topic("orders"))
        .queue(Queue::new("placed"))
        .bind("placed", "orders", "#");
    mq.declare(&topology).await.unwrap();
    mq
}

/// An outbox as in another process: a separate pool, and no in-process signal to the relay.
async fn writer(database: &Database) -> Outbox {
    Outbox::new(database.another_pool().await).notify(true)
}

async fn add(database: &Database, outbox: &Outbox, id: &str) {
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add(&mut transaction, &record_to(id, "placed")).await.unwrap();
    transaction.commit().await.unwrap();
}

// promise: BX-6
// promise: OB-27
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn notify_publishes_other_process_commit_promptly() {
    let database = Database::create().await;
    let outbox = database.outbox().await.notify(true);
    let writer = writer(&database).await;
    let mq = broker().await;
    let relay = OutboxRelay::builder(&mq, outbox.clone()).poll(NEVER).start();
    add(&database, &writer, "first").await;
    eventually("it listens", SOON, async || relay.published() == 1).await;

    let mut delays = Vec::new();
    for n in 0..50 {
        add(&database, &writer, &format!("r{n}")).await;
        let committed = Instant::now();
        while relay.published() < n + 2 {
            assert!(committed.elapsed() < SOON, "nothing was announced");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        delays.push(committed.elapsed());
    }
    delays.sort();
    assert!(delays[25] < Duration::from_millis(100), "{:?}", delays[25]);
    relay.close().await.unwrap();
    mq.close().await.unwrap();
}

// promise: BX-6
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn listener_reconnects_without_pool_connection() {
    let database = Database::create().await;
    database.outbox().await;
    let outbox = Outbox::new(database.pool_of_one().await).notify(true);
    let mq = broker().await;
    let relay = OutboxRelay::builder(&mq, outbox.clone()).poll(NEVER).start();
    for (n, id) in (1..).zip(["before", "after"]) {
        add(&database, &writer(&database).await, id).await;
        eventually("it is out", SOON, async || relay.published() == n).await;
        database.end_other_sessions().await;
    }
    relay.close().await.unwrap();
    mq.close().await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn notify_fires_only_on_commit_when_enabled() {
    let database = Database::create().await;
    let silent = database.outbox().await;
    let told = silent.clone().notify(true);
    let mut listener = sqlx::postgres::PgListener::connect_with(&database.pool).await.unwrap();
    listener.listen("acemq_outbox@").await.unwrap();

    add(&database, &silent, "silent").await;
    let mut rolled_back = database.pool.begin().await.unwrap();
    told.add(&mut rolled_back, &record_to("rolled back", "placed")).await.unwrap();
    rolled_back.rollback().await.unwrap();
    // Several records and a repeat: one notification each, and no duplicate row.
    let mut transaction = database.pool.begin().await.unwrap();
    let records: Vec<_> = (0..20).map(|n| record_to(&format!("r{n}"), "placed")).collect();
    told.add_all(&mut transaction, &records).await.unwrap();
    told.add_all(&mut transaction, &records).await.unwrap();
    transaction.commit().await.unwrap();
    // Through another client.
    let statement = told.statement(&record_to("by hand", "placed")).await.unwrap();
    let insert = sqlx::query(sqlx::AssertSqlSafe(statement.sql));
    let insert = statement.values.into_iter().fold(insert, |insert, value| insert.bind(value));
    insert.execute(&database.pool).await.unwrap();
    let mut transaction = database.pool.begin().await.unwrap();
    let error = told.add(&mut transaction, &record_to("r0", "paid")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
    transaction.commit().await.unwrap();

    for _ in 0..2 {
        tokio::time::timeout(SOON, listener.recv()).await.unwrap().unwrap();
    }
    let more = tokio::time::timeout(Duration::from_millis(300), listener.recv()).await;
    assert!(more.is_err(), "{more:?}");
    assert_eq!(silent.pending_count().await.unwrap(), 22);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn keyed_add_notifies_and_ignores_repeat() {
    let database = Database::create().await;
    let outbox = database.outbox().await.notify(true);
    let mut listener = sqlx::postgres::PgListener::connect_with(&database.pool).await.unwrap();
    listener.listen("acemq_outbox@").await.unwrap();
    let envelope = Envelope::new("placed").with_ordering_key("a").unwrap();
    let record = OutboxRecord::new("", "orders", "text/plain", "", &envelope).unwrap();
    let mut transaction = database.pool.begin().await.unwrap();
    for _ in 0..2 {
        outbox.add(&mut transaction, &record).await.unwrap();
    }
    transaction.commit().await.unwrap();
    tokio::time::timeout(SOON, listener.recv()).await.unwrap().unwrap();
    assert_eq!(outbox.pending_count().await.unwrap(), 1);
}

#[tokio::test]
async fn listening_relay_closes_promptly_during_outage() {
    let mq = broker().await;
    let relay = OutboxRelay::builder(&mq, Outbox::new(nowhere()).notify(true)).start();
    tokio::time::sleep(Duration::from_millis(50)).await;
    let closing = Instant::now();
    drop(relay);
    mq.close().await.unwrap();
    assert!(closing.elapsed() < Duration::from_secs(5));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn runtime_shutdown_under_listening_relay_is_clean() {
    for mut runtime in
        [tokio::runtime::Builder::new_current_thread(), tokio::runtime::Builder::new_multi_thread()]
    {
        let runtime = runtime.enable_all().build().unwrap();
        let relay = runtime.block_on(async {
            let database = Database::create().await;
            let outbox = database.outbox().await.notify(true);
            let mq = broker().await;
            let relay = OutboxRelay::builder(&mq, outbox).order(RelayOrder::Strict).start();
            add(&database, &writer(&database).await, "first").await;
            eventually("it listens", SOON, async || relay.published() == 1).await;
            relay
        });
        drop(runtime);
        drop(relay);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn permanent_connect_errors_are_not_transient() {
    let database = Database::create().await;
    let there: PgConnectOptions = database.url().parse().unwrap();
    for (kind, said, options) in [
        (ErrorKind::NotFound, "nowhere", there.clone().database("nowhere")),
        (ErrorKind::Authentication, "nobody", there.clone().username("nobody").password("secret")),
    ] {
        let pool = PgPoolOptions::new().connect_lazy_with(options);
        let error = Outbox::new(pool).pending_count().await.unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (kind, false), "{error}");
        assert!(error.to_string().contains(said), "{error}");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
    let away = PgPoolOptions::new().acquire_timeout(Duration::from_secs(1));
    let away = away.connect_lazy_with(there.port(1));
    let away = Outbox::new(away).pending_count().await.unwrap_err();
    assert_eq!((away.kind(), away.is_transient()), (ErrorKind::Store, true), "{away}");
}

// Rows are located by `ctid`, which is unique only within a partition.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn partitioned_table_claim_locks_only_returned_rows() {
    let database = Database::create().await;
    let outbox = Outbox::new(database.pool.clone());
    let ours = " WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.01, \
                vacuum_index_cleanup = on)";
    let parts = " PARTITION BY HASH (id)";
    database.execute(&changed(outbox.schema_statements(), ours, parts)).await;
    for part in 0..4 {
        let part = format!(
            "CREATE TABLE part_{part} PARTITION OF acemq_outbox \
             FOR VALUES WITH (MODULUS 4, REMAINDER {part})"
        );
        database.execute(&part).await;
    }
    let records: Vec<_> = (0..40).map(|n| record(&format!("r{n:02}"))).collect();
    let mut transaction = database.pool.begin().await.unwrap();
    outbox.add_all(&mut transaction, &records).await.unwrap();
    transaction.commit().await.unwrap();
    for taken in 1..=4 {
        assert_eq!(claim(&outbox, 10).await.len(), 10);
        let claimed = database.text("count(*)", "FROM acemq_outbox WHERE locked_by IS NOT NULL");
        assert_eq!(claimed.await.unwrap(), (taken * 10).to_string());
    }
}

// promise: OB-12
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn continued_claim_never_overtakes_late_commit() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    let mq = broker().await;
    let orders = mq.publisher::<u8>("orders", "placed");
    let begin_with = async |id: &str| {
        let mut transaction = database.pool.begin().await.unwrap();
        outbox.add(&mut transaction, &orders.record(&0).id(id).await.unwrap()).await.unwrap();
        transaction
    };
    let late = begin_with("placed").await;
    for id in ["a", "b"] {
        begin_with(id).await.commit().await.unwrap();
    }
    let request = ClaimRequest::new(1, NEVER);
    assert_eq!(ids(&outbox.claim(request).await.unwrap()), ["a"]);

    // The first of an order's events is older than the last claim, and the second is newer.
    late.commit().await.unwrap();
    begin_with("paid").await.commit().await.unwrap();
    let mut order = Vec::new();
    for _ in 0..3 {
        order.push(ids(&outbox.claim(request.continuing()).await.unwrap()).concat());
    }
    order.retain(|id| id != "b");
    assert_eq!(order, ["placed", "paid"]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn recurring_message_is_refused_by_uuid_ids() {
    let database = Database::create().await;
    let (outbox, mq) = (Outbox::new(database.pool.clone()), broker().await);
    database.execute(&changed(outbox.schema_statements(), "id VARCHAR(64)", "id UUID")).await;
    let hourly = acemq::Recurring::every("ticks", Duration::from_secs(3_600));
    let error = hourly.start_with(mq.publisher("", "ticks"), outbox, |_| 1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains("change the column to text"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn setup_without_right_to_create_keys_table_is_silent() {
    let database = Database::create().await;
    let (schema, pool) = database.another_schema().await;
    let outbox = || Outbox::new(pool.clone()).schema(&schema).unwrap();
    outbox().create_table_if_absent().await.unwrap();
    let forbid =
        "DROP TABLE shop.acemq_outbox_keys; REVOKE CREATE ON SCHEMA shop FROM CURRENT_USER";
    database.execute(forbid).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    outbox().create_table_if_absent().await.unwrap();
    assert_eq!(log.lines_with(&["WARN", "acemq_sql"]), [""; 0]);
    assert_eq!(outbox().upgrade_keys_table().await.unwrap_err().kind(), ErrorKind::NotFound);
}
