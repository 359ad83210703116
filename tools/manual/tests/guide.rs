//! Calls the functions that the manual shows, on the in-memory broker and SQLite.

use std::time::Duration;

use acemq::{Client, Consumer, Queue, testing::MemoryBroker};
use acemq_sql::SqliteOutbox;
use anyhow::ensure;
use sqlx::{SqlitePool, sqlite::SqlitePoolOptions};
use testkit::eventually;

const DEADLINE: Duration = Duration::from_secs(30);

/// Defines a test with the items of one block in scope, and a client that has a queue `orders`.
macro_rules! example {
    ($name:ident, $page:literal, $number:literal, |$mq:ident| $body:block) => {
        mod $name {
            use super::*;
            manual::block!($page, $number);

            #[tokio::test]
            async fn works() -> anyhow::Result<()> {
                let broker = MemoryBroker::new();
                let $mq = acemq::connect(broker.url()).await?;
                $mq.declare_queue(&Queue::new("orders").dead_letters()).await?;
                $body
                Ok($mq.close().await?)
            }
        }
    };
}

async fn database() -> anyhow::Result<(SqlitePool, SqliteOutbox)> {
    let pool = SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await?;
    sqlx::query("CREATE TABLE orders (id)").execute(&pool).await?;
    let outbox = SqliteOutbox::new(pool.clone());
    outbox.create_table_if_absent().await?;
    Ok((pool, outbox))
}

async fn acknowledges(consumer: &Consumer, count: u64) {
    eventually("all are acknowledged", DEADLINE, async || {
        consumer.counters().acknowledged == count
    })
    .await;
}

async fn holds(mq: &Client, queue: &str, count: u64) {
    let is_full =
        async || matches!(mq.inspect_queue(queue).await, Ok(Some(it)) if it.messages == count);
    eventually("the queue holds the messages", DEADLINE, is_full).await;
}

example!(shared_state, "guide_consuming", 1, |mq| {
    let total = Arc::default();
    mq.send_to_queue("orders", "42").await?;
    acknowledges(&start(&mq, Arc::clone(&total)).await?, 1).await;
    ensure!(total.load(Ordering::Relaxed) == 42);
});

example!(typed_events, "guide_events", 1, |mq| {
    let billing = start_billing(&mq).await?;
    place_order(&mq).await?;
    acknowledges(&billing, 1).await;
});

example!(flow_control, "guide_flow_control", 1, |mq| {
    tokio::time::pause();
    mq.send_to_queue("orders", "o-1").await?;
    acknowledges(&start(&mq).await?, 1).await;
});

example!(message_types, "guide_consuming", 3, |mq| {
    mq.send_to_queue("orders", &42).message_type("order.placed").await?;
    mq.send_to_queue("orders", &4_200).message_type("order.placed").version(2).await?;
    mq.send_to_queue("orders", "o-1").message_type("order.cancelled").await?;
    acknowledges(&start(&mq).await?, 3).await;
});

example!(retries, "guide_retries", 1, |mq| {
    tokio::time::pause();
    let consumer = start(&mq).await?;
    mq.send_to_queue("orders", "o-1").await?;
    tokio::time::sleep(Duration::from_secs(120)).await;
    ensure!(consumer.counters().dead_lettered == 0);
    holds(&mq, "orders.dlq", 1).await;
});

example!(dead_letters, "guide_dead_letters", 1, |mq| {
    use acemq::{Ack, Message};
    let reject = async |reason: Message<String>| Ok(Ack::reject(reason.into_payload()));
    let consumer = mq.consumer("orders").start(reject).await?;
    mq.send_to_queue("orders", "timed out").await?;
    mq.send_to_queue("orders", "invalid").await?;
    holds(&mq, "orders.dlq", 2).await;
    consumer.close().await?;
    ensure!(replay_timeouts(&mq).await? == 1);
});

example!(outbox, "guide_outbox", 1, |mq| {
    use acemq::OutboxStore;
    let (pool, outbox) = database().await?;
    let relay = start_relay(&mq, &outbox);
    place_order(&mq, &pool, &outbox, 1).await?;
    holds(&mq, "orders", 1).await;
    relay.close().await?;
    ensure!(outbox.pending_count().await? == 0);
});

example!(exactly_once, "guide_idempotency", 1, |mq| {
    use acemq::OutboxStore;
    let (pool, outbox) = database().await?;
    let inbox = SqliteIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    for _ in 0..2 {
        mq.send_to_queue("orders", &1).id("o-1").await?;
    }
    let shop = Shop { outbox: outbox.clone(), booked: mq.publisher("", "booked") };
    acknowledges(&start(&mq, inbox, shop).await?, 2).await;
    ensure!(sqlx::query("SELECT id FROM orders").fetch_all(&pool).await?.len() == 1);
    ensure!(outbox.pending_count().await? == 1);
});

example!(ordering, "guide_ordering", 1, |mq| {
    let (pool, outbox) = database().await?;
    let tables = "ALTER TABLE orders ADD state; CREATE TABLE shipments (order_id, state); \
        INSERT INTO shipments VALUES ('o-1', 'new')";
    sqlx::raw_sql(tables).execute(&pool).await?;
    let inbox = SqliteIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    let consumer = consume(&mq, inbox).await?;
    let _relay = relay(&mq, outbox.clone());
    pay(&mq, &pool, &outbox, "o-1").await?;
    acknowledges(&consumer, 1).await;
    let state: String = sqlx::query_scalar("SELECT state FROM shipments").fetch_one(&pool).await?;
    ensure!(state == "paid");
});

example!(partitions, "guide_ordering", 2, |mq| {
    let consumer = start(&mq).await?;
    eventually("all are handled", DEADLINE, async || consumer.counters().acknowledged == 3).await;
});

example!(scheduling, "guide_scheduling", 1, |mq| {
    tokio::time::pause();
    let scheduler = mq.scheduler().await?;
    remind(&scheduler, SystemTime::now() + Duration::from_secs(86_400)).await?;
    tokio::time::sleep(Duration::from_secs(4 * 3_600)).await;
    holds(&mq, "orders", 1).await;
});

example!(pipelines, "guide_pipelines", 1, |mq| {
    mod slip {
        manual::block!("guide_pipelines", 2);
        pub(super) async fn follow(mq: &Client) -> acemq::Result<()> {
            send(mq).await
        }
    }
    let pipeline = start(&mq).await?;
    eventually("both runs complete", DEADLINE, async || pipeline.counters().completed == 2).await;
    slip::follow(&mq).await?;
    holds(&mq, "orders", 1).await;
});

example!(durable_saga, "guide_sagas", 2, |mq| {
    use acemq::OutboxStore;
    let (pool, outbox) = database().await?;
    let store = SqliteSagaStore::new(pool.clone());
    store.create_table_if_absent().await?;
    let (trip, city) = (trip(&mq, store, outbox.clone())?, "Lima".to_owned());
    let _worker = trip.worker().owned_by(&mq).start();
    let mut tx = pool.begin().await?;
    ensure!(trip.begin(&mut tx, "t-1", &city).await? == acemq::SagaBegun::New);
    tx.commit().await?;
    let sent = async || matches!(outbox.pending_count().await, Ok(1));
    eventually("the room is requested", DEADLINE, sent).await;
    _ = trip.reply("t-1", "room", &101).await?;
    ensure!(trip.run("t-1", &city).await?.output() == Some(&101));
});

example!(cancellable_timeout, "guide_recipes", 1, |mq| {
    use acemq::OutboxStore;
    let (pool, outbox) = database().await?;
    sqlx::query("ALTER TABLE orders ADD status").execute(&pool).await?;
    let consumer = start(&mq, pool.clone()).await?;
    for id in ["o-1", "o-2"] {
        place(&mq, &pool, &outbox, id).await?;
    }
    ensure!(pay(&pool, &outbox, "o-1").await?);
    ensure!(outbox.counts().await?.scheduled == 1);

    // Stands in for the relay, 15 minutes later. The first timeout was claimed before the payment.
    for id in ["o-1", "o-2"] {
        mq.send(&PaymentOverdue(id.to_owned())).await?;
    }
    acknowledges(&consumer, 2).await;
    ensure!(!pay(&pool, &outbox, "o-2").await?);
    let statuses = sqlx::query_scalar("SELECT status FROM orders ORDER BY id");
    let statuses: Vec<String> = statuses.fetch_all(&pool).await?;
    ensure!(statuses == ["paid", "cancelled"], "{statuses:?}");
});

example!(recurring_job, "guide_scheduling", 2, |mq| {
    use acemq::OutboxStore;
    let (pool, outbox) = database().await?;
    sqlx::query("CREATE TABLE subscriptions AS SELECT 0 AS ends_at").execute(&pool).await?;
    let inbox = SqliteIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    let (consumer, _hourly) = start(&mq, inbox, outbox.clone()).await?;
    ensure!(outbox.counts().await?.scheduled >= 1);
    mq.send(&RenewalsDue { at: SystemTime::now() }).await?;
    acknowledges(&consumer, 1).await;
    let ends_at: i64 =
        sqlx::query_scalar("SELECT ends_at FROM subscriptions").fetch_one(&pool).await?;
    ensure!(ends_at == 30 * 86_400);
});

example!(process_manager, "guide_recipes", 2, |mq| {
    let (pool, outbox) = database().await?;
    let table = include_str!(concat!(env!("OUT_DIR"), "/guide_recipes-1.sql"));
    sqlx::raw_sql(table).execute(&pool).await?;
    let inbox = SqliteIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    mq.declare_queue(&Queue::new("shipping").dead_letters()).await?;
    let events = [
        ("o-1", "order.paid"),
        ("o-2", "order.packed"),
        ("o-3", "order.paid"),
        ("o-3", "order.paid"),
        ("o-1", "order.packed"),
        ("o-2", "order.paid"),
        ("o-1", "order.paid"),
    ];
    for (order, kind) in events {
        mq.send_to_queue("shipping", order).message_type(kind).await?;
    }
    acknowledges(&start(&mq, inbox, outbox).await?, 7).await;
    let ready = sqlx::query_scalar("SELECT CAST(body AS TEXT) FROM acemq_outbox ORDER BY 1");
    let ready: Vec<String> = ready.fetch_all(&pool).await?;
    ensure!(ready == [r#""o-1""#, r#""o-2""#], "{ready:?}");
});

example!(saga_replies, "guide_recipes", 3, |mq| {
    use acemq::{Envelope, OutboxStore, Saga};
    let (pool, outbox) = database().await?;
    let store = SqliteSagaStore::new(pool);
    store.create_table_if_absent().await?;
    let (hotel, city) = (mq.publisher::<String>("", "rooms.wanted"), "Lima".to_owned());
    let trip: Trip = Saga::durable("trip", store.outbox(outbox.clone()))
        .step_by_message("room", move |city: String, _| {
            let hotel = hotel.clone();
            async move { Ok([hotel.record(&city).await?]) }
        })
        .build()?;
    let reply = async |correlation: &str, room: Option<u32>, expected: &str| {
        let envelope = Envelope::new("room").with_correlation_id(correlation);
        let ack = on_reply(trip.clone(), Message::for_test(room).with_envelope(envelope)).await;
        ensure!(format!("{ack:?}").contains(expected), "expected {expected}, got {ack:?}");
        Ok(())
    };

    for id in ["t-1", "t-2"] {
        ensure!(trip.start(id, &city).await? == acemq::SagaBegun::New);
    }
    reply("trip/t-1", Some(101), "Retry").await?;
    let _worker = trip.worker().owned_by(&mq).start();
    let sent = async || matches!(outbox.pending_count().await, Ok(2));
    eventually("both rooms are requested", DEADLINE, sent).await;

    mq.declare_queue(&Queue::new("rooms.answered").dead_letters()).await?;
    mq.send_to_queue("rooms.answered", &101).correlation_id("trip/t-1").await?;
    acknowledges(&start(&mq, trip.clone()).await?, 1).await;
    reply("trip/t-1", Some(102), "Accept").await?;
    ensure!(trip.run("t-1", &city).await?.output() == Some(&101));

    reply("trip/t-2", None, "Accept").await?;
    reply("trip/t-2", None, "Accept").await?;
    reply("trip/t-2", Some(103), "a trip that has failed").await?;
    reply("trip/t-3", Some(104), "no such trip").await?;
    reply("other", Some(105), "names no trip").await?;
});

example!(codecs, "guide_codecs", 1, |mq| {
    send(&mq, &Order { lines: vec!["book".into()] }).await?;
    acknowledges(&mq.consumer::<Order>("orders").start(async |_| Ok(())).await?, 4).await;
});

example!(avro, "guide_avro", 1, |mq| {
    let registry = SqliteSchemaRegistry::new(database().await?.0);
    registry.create_table_if_absent().await?;
    acknowledges(&start(&mq, registry).await?, 1).await;
});

example!(encryption, "guide_encryption", 1, |mq| {
    acknowledges(&start(&mq, [7; 32]).await?, 1).await;
});

example!(claim_check, "guide_claim_check", 1, |mq| {
    let directory = tempfile::tempdir()?;
    acknowledges(&start(&mq, directory.path()).await?, 1).await;
    ensure!(directory.path().read_dir()?.count() == 1);
});

example!(maintenance, "operations_maintenance", 1, |mq| {
    start(&mq, database().await?.1, acemq::MemoryIdempotencyStore::new()).close().await?;
});

example!(traces, "reference_telemetry", 1, |mq| {
    let exporter = opentelemetry_sdk::trace::InMemorySpanExporter::default();
    let provider = start_tracing(exporter.clone());
    mq.declare_queue(&Queue::new("traced").dead_letters()).await?;
    mq.send_to_queue("traced", "o-1").await?;
    provider.force_flush()?;
    ensure!(exporter.get_finished_spans()?.iter().any(|span| span.name == "traced publish"));
});
