//! An outbox from before the keys' table.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use acemq::{
    ErrorKind, Message, OutboxRelay, Queue,
    outbox::{OutboxStore, RelayOrder::PerOrderingKey},
};
use acemq_sql::HandlerTransaction;
use testkit::{eventually, logs, unique};

use super::{
    HOUR, SOON, add, any_event,
    database::{self, Database, Db, Outbox},
    event, publish,
};

/// Returns an outbox without the keys' table, and that table's DDL.
async fn without_keys(database: &Database) -> (Outbox, Vec<String>) {
    let outbox = Outbox::new(database.pool.clone());
    let is_for_keys = |statement: &String| statement.contains("acemq_outbox_keys");
    let (keys, records): (Vec<_>, Vec<_>) =
        outbox.schema_statements().into_iter().partition(is_for_keys);
    database.execute(&records.join("; ")).await;
    (outbox, keys)
}

// promise: SU-1
#[database::test]
async fn keyed_add_without_table_fails_with_working_ddl() {
    let database = Database::create().await;
    let (outbox, ddl) = without_keys(&database).await;
    let keyed = event("keyed", "a").await;
    let mut transaction = database.pool.begin().await.unwrap();
    for refused in [
        outbox.add(&mut transaction, &keyed).await,
        outbox.add_all(&mut transaction, &[event("beside", "").await, keyed.clone()]).await,
        outbox.add(&mut transaction, &keyed.clone().after(HOUR)).await,
        outbox.statements(&keyed).await.map(drop),
    ] {
        let error = refused.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
        assert!(error.to_string().contains(&ddl.join("; ")), "{error}");
    }
    // The transaction is unchanged, and a record without a key needs no table.
    outbox.add(&mut transaction, &event("plain", "").await).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(publish(&outbox, PerOrderingKey).await, ["plain"]);
    assert_eq!(outbox.purge_published(HOUR).await.unwrap(), 0);

    database.execute(&ddl.join("; ")).await;
    add(&database.pool, &outbox, &[keyed]).await;
    assert_eq!(publish(&outbox, PerOrderingKey).await, ["keyed"]);
}

#[database::test]
async fn missing_table_is_silent_without_keys_and_setup_creates_it() {
    let database = Database::create().await;
    let (outbox, _) = without_keys(&database).await;
    let mq = acemq::connect(format!("memory://{}", unique("keys"))).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let (log, _guard) = logs::of_this_thread();
    add(&database.pool, &outbox, &[event("plain", "").await]).await;
    assert_eq!(OutboxRelay::builder(&mq, outbox.clone()).build().drain().await.unwrap(), 1);
    assert_eq!(outbox.inspect(None).await.unwrap().warnings, [""; 0]);
    assert_eq!(log.lines_with(&["WARN", "acemq"]), [""; 0]);

    outbox.create_table_if_absent().await.unwrap();
    add(&database.pool, &outbox, &[event("keyed", "a").await]).await;
    assert_eq!(database.count("acemq_outbox").await, 2);
}

#[database::test]
async fn handler_waits_for_missing_table_without_an_attempt() {
    let database = Database::create().await;
    let (outbox, ddl) = without_keys(&database).await;
    let mq = acemq::connect(format!("memory://{}", unique("keys"))).await.unwrap();
    mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
    let refusals = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&refusals);
    let handler = async move |_: Message<u32>, tx: &mut HandlerTransaction<Db>| {
        let added = outbox.add(tx, &any_event("a")).await;
        counted.fetch_add(added.is_err().into(), Ordering::Relaxed);
        anyhow::Ok(added?)
    };
    let consumer = mq.consumer::<u32>("orders");
    let consumer =
        consumer.start_in_transaction(database.idempotency().await, handler).await.unwrap();
    mq.send_to_queue("orders", &1).await.unwrap();
    eventually("the add is refused", SOON, async || refusals.load(Ordering::Relaxed) > 0).await;

    database.execute(&ddl.join("; ")).await;
    eventually("the order is handled", SOON, async || consumer.counters().acknowledged == 1).await;
    assert_eq!((consumer.counters().retried, consumer.counters().dead_lettered), (0, 0));
    assert_eq!(database.count("acemq_outbox").await, 1);
    mq.close().await.unwrap();
}

#[database::server_test]
async fn stamp_without_microseconds_is_refused() {
    let database = Database::create().await;
    let (outbox, ddl) = without_keys(&database).await;
    let create = ddl[0].replace("TIMESTAMPTZ ", "TIMESTAMPTZ(3) ").replace("(6)", "(3)");
    database.execute(&create).await;
    let mut transaction = database.pool.begin().await.unwrap();
    for refused in [
        outbox.add(&mut transaction, &event("keyed", "a").await).await,
        outbox.create_table_if_absent().await,
    ] {
        let error = refused.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains("column stamp needs microseconds"), "{error}");
    }
    let warnings = outbox.inspect(None).await.unwrap().warnings;
    assert!(warnings.concat().contains("column stamp needs microseconds"), "{warnings:?}");
}
