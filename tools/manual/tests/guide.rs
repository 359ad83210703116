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

example!(shared_state, "how_to_consuming", 1, |mq| {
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

example!(stored_samples, "guide_changing", 1, |mq| {
    #[derive(serde::Deserialize)]
    struct WithOptionalField {
        #[serde(default, rename = "currency")]
        _currency: Option<String>,
    }
    #[derive(serde::Deserialize)]
    struct WithRequiredField {
        #[serde(rename = "currency")]
        _currency: String,
    }
    let samples = tempfile::tempdir()?;
    ensure!(check_samples::<WithOptionalField>(Json, samples.path()).await.is_err());
    fs::write(samples.path().join("v1.json"), r#"{"cents": 250}"#)?;
    check_samples::<WithOptionalField>(Json, samples.path()).await?;
    let failure = check_samples::<WithRequiredField>(Json, samples.path()).await.err();
    let failure = format!("{:#}", failure.context("the sample must not decode")?);
    ensure!(failure.contains("v1.json") && failure.contains("`currency`"), "{failure}");
});

example!(flow_control, "how_to_flow_control", 1, |mq| {
    tokio::time::pause();
    mq.send_to_queue("orders", "o-1").await?;
    acknowledges(&start(&mq).await?, 1).await;
});

example!(message_types, "how_to_consuming", 3, |mq| {
    mq.send_to_queue("orders", &42).message_type("order.placed").await?;
    mq.send_to_queue("orders", &4_200).message_type("order.placed").version(2).await?;
    mq.send_to_queue("orders", "o-1").message_type("order.cancelled").await?;
    acknowledges(&start(&mq).await?, 3).await;
});

example!(retries, "how_to_retries", 1, |mq| {
    tokio::time::pause();
    let consumer = start(&mq).await?;
    mq.send_to_queue("orders", "o-1").message_type("order.placed").await?;
    tokio::time::sleep(Duration::from_secs(120)).await;
    ensure!(consumer.counters().dead_lettered == 0);
    holds(&mq, "orders.dlq", 1).await;
});

example!(dead_letters, "how_to_dead_letters", 1, |mq| {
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
    let orders = acemq::Topology::new().exchange(acemq::Exchange::topic("orders"));
    mq.declare(&orders.bind("orders", "orders", "order.placed")).await?;
    let relay = start_relay(&mq, &outbox);
    place_order(&mq, &pool, &outbox, 1).await?;
    holds(&mq, "orders", 1).await;
    relay.close().await?;
    ensure!(outbox.pending_count().await? == 0);
});

example!(exactly_once, "guide_exactly_once", 1, |mq| {
    use acemq::OutboxStore;
    let (pool, outbox) = database().await?;
    let inbox = SqliteIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    let consumer = start(&mq, inbox, outbox.clone()).await?;
    for _ in 0..2 {
        mq.send(&OrderPlaced(1)).id("duplicate").await?;
    }
    acknowledges(&consumer, 2).await;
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
    let (pool, _) = database().await?;
    let inbox = SqliteIdempotency::new(pool);
    inbox.create_table_if_absent().await?;
    let consumer = consume(&mq, inbox).await?;
    for order in ["o-1", "o-2", "o-3"] {
        mq.send(&OrderPaid(order.to_owned())).await?;
    }
    eventually("all are handled", DEADLINE, async || consumer.counters().acknowledged == 3).await;
});

example!(scheduling, "how_to_scheduling", 1, |mq| {
    tokio::time::pause();
    let scheduler = mq.scheduler().await?;
    remind(&scheduler, SystemTime::now() + Duration::from_secs(86_400)).await?;
    tokio::time::sleep(Duration::from_secs(4 * 3_600)).await;
    holds(&mq, "orders", 1).await;
});

example!(pipelines, "guide_pipelines", 1, |mq| {
    mod slip {
        manual::block!("guide_pipelines", 3);
        pub(super) async fn follow(documents: &Pipeline<String>) -> acemq::Result<()> {
            send(documents).await
        }
    }
    let pipeline = start(&mq).await?;
    eventually("the run completes", DEADLINE, async || pipeline.counters().completed == 1).await;
    let audit = acemq::Topology::from(acemq::Exchange::topic("audit"));
    mq.declare(&audit.bind("orders", "audit", "document.scanned")).await?;
    slip::follow(&pipeline).await?;
    holds(&mq, "orders", 1).await;
});

example!(durable_saga, "guide_sagas", 1, |mq| {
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

example!(cancellable_timeout, "how_to_recipes", 1, |mq| {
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

example!(recurring_job, "how_to_scheduling", 2, |mq| {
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

example!(process_manager, "how_to_recipes", 2, |mq| {
    let (pool, outbox) = database().await?;
    let table = include_str!(concat!(env!("OUT_DIR"), "/how_to_recipes-1.sql"));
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

example!(saga_replies, "how_to_recipes", 3, |mq| {
    use acemq::{Envelope, OutboxStore, Saga};
    let (pool, outbox) = database().await?;
    let store = SqliteSagaStore::new(pool);
    store.create_table_if_absent().await?;
    let (hotel, city) = (mq.publisher::<String>("", "rooms.wanted"), "Lima".to_owned());
    let version = |name: &str| -> acemq::Result<Trip> {
        let hotel = hotel.clone();
        Saga::durable(name, store.clone().outbox(outbox.clone()))
            .step_by_message("room", move |city: String, _| {
                let hotel = hotel.clone();
                async move { Ok([hotel.record(&city).await?]) }
            })
            .build()
    };
    let trip = version("trip")?;
    let reply = async |correlation: &str, room: Option<u32>, expected: &str| {
        let envelope = Envelope::new("room").with_correlation_id(correlation);
        let ack =
            on_reply(vec![trip.clone()], Message::for_test(room).with_envelope(envelope)).await;
        ensure!(format!("{ack:?}").contains(expected), "expected {expected}, got {ack:?}");
        Ok(())
    };

    for id in ["t-1", "t-2"] {
        ensure!(trip.start(id, &city).await? == acemq::SagaBegun::New);
    }
    reply("trip/t-1", Some(101), "has not asked").await?;
    let _worker = trip.worker().owned_by(&mq).start();
    let sent = async || matches!(outbox.pending_count().await, Ok(2));
    eventually("both rooms are requested", DEADLINE, sent).await;

    mq.declare_queue(&Queue::new("rooms.answered").dead_letters()).await?;
    mq.send_to_queue("rooms.answered", &101).correlation_id("trip/t-1").await?;
    let old_replica = start(&mq, vec![trip.clone()]).await?;
    acknowledges(&old_replica, 1).await;
    reply("trip/t-1", Some(102), "Accept").await?;
    ensure!(trip.run("t-1", &city).await?.output() == Some(&101));

    reply("trip/t-2", None, "Accept").await?;
    reply("trip/t-2", None, "Accept").await?;
    reply("trip/t-2", Some(103), "a trip that has failed").await?;
    reply("trip/t-3", Some(104), "no such trip").await?;
    reply("other", Some(105), "names no saga").await?;

    // A rolling deploy renames the saga. The replies must arrive within their timeout of 30 s.
    let renamed = version("trip-v2")?;
    let _new_replica = start(&mq, vec![renamed.clone(), trip]).await?;
    let _worker = renamed.worker().owned_by(&mq).start();
    let ids = ["a", "b", "c", "d"];
    for id in ids {
        ensure!(renamed.start(id, &city).await? == acemq::SagaBegun::New);
    }
    let sent = async || matches!(outbox.pending_count().await, Ok(6));
    eventually("the new rooms are requested", DEADLINE, sent).await;
    for id in ids {
        mq.send_to_queue("rooms.answered", &7).correlation_id(format!("trip-v2/{id}")).await?;
    }
    for id in ids {
        ensure!(renamed.run(id, &city).await?.output() == Some(&7), "{id} timed out");
    }
    ensure!(old_replica.counters().retried > 0, "the old replica got no reply");
});

/// Subscribes to an event and sends it. Returns it as it arrived.
async fn round_trip<E>(mq: &Client, event: &E) -> anyhow::Result<acemq::Message<E>>
where
    E: acemq::Event + serde::Serialize + serde::de::DeserializeOwned,
{
    let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
    let pass = move |message: acemq::Message<E>| {
        let sent = sender.send(message).map_err(|_| anyhow::anyhow!("the test has ended"));
        async { sent }
    };
    let _consumer = mq.subscribe("seen", acemq::consume::Router::new().on_event(pass)).await?;
    mq.send(event).await?;
    let message = tokio::time::timeout(DEADLINE, received.recv()).await?;
    mq.close().await?;
    message.ok_or_else(|| anyhow::anyhow!("the consumer has stopped"))
}

example!(codecs, "how_to_codecs", 1, |mq| {
    let broker = MemoryBroker::new();
    let order = OrderPlaced { lines: vec!["book".into()] };
    let message = round_trip(&connect(&broker.url()).await?, &order).await?;
    ensure!(message.content_type() == Some("application/xml"));
});

example!(confidential_documents, "how_to_codecs", 2, |mq| {
    let (broker, files) = (MemoryBroker::new(), tempfile::tempdir()?);
    let (pool, outbox) = database().await?;
    sqlx::query("CREATE TABLE documents (id)").execute(&pool).await?;
    SqliteSchemaRegistry::new(pool.clone()).create_table_if_absent().await?;
    let service = connect(&broker.url(), &pool, Keyring::new("k", [7; 32])?, files.path()).await?;
    let indexing = start_indexing(&service).await?;
    for (id, words) in [("small", 1), ("large", 100_000)] {
        let document = Uploaded { id: id.to_owned(), text: "secret".repeat(words) };
        upload(&service, &pool, &outbox, &document).await?;
    }

    let mut stored: Vec<Vec<u8>> =
        sqlx::query_scalar("SELECT body FROM acemq_outbox").fetch_all(&pool).await?;
    for file in files.path().read_dir()? {
        stored.push(std::fs::read(file?.path())?);
    }
    ensure!(stored.len() == 3, "two records and one payload");
    ensure!(stored.iter().all(|body| !body.windows(6).any(|part| part == b"secret")));

    let without_codec = acemq::connect(broker.url()).await?;
    let _relay = acemq::OutboxRelay::builder(&without_codec, outbox).start();
    acknowledges(&indexing, 2).await;
});

example!(avro, "how_to_avro", 1, |mq| {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Previous {
        cents: i64,
    }
    impl Event for Previous {
        const EXCHANGE: &str = OrderPlaced::EXCHANGE;
        const TYPE: &str = OrderPlaced::TYPE;
        const CUSTOM_CODEC: bool = true;
    }
    let schema = r#"{"type": "record", "name": "shop.OrderPlaced", "fields": [
        {"name": "cents", "type": "long"}]}"#;

    let (broker, registry) = (MemoryBroker::new(), SqliteSchemaRegistry::new(database().await?.0));
    registry.create_table_if_absent().await?;
    let avro = Avro::registered(schema, registry.clone())?;
    let old = acemq::connect(broker.url()).event_codec::<Previous>(avro).await?;
    let accept = async |_: Message<Previous>| anyhow::Ok(());
    let old_billing = old.subscribe("old", Router::new().on_event(accept)).await?;
    let (new, billing) = start(&broker.url(), registry).await?;

    old.send(&Previous { cents: 1 }).await?;
    new.send(&OrderPlaced { cents: 2, currency: "PEN".to_owned() }).await?;
    acknowledges(&billing, 2).await;
    acknowledges(&old_billing, 2).await;
});

example!(encryption, "how_to_encryption", 1, |mq| {
    let broker = MemoryBroker::new();
    let clinic = connect(&broker.url(), [7; 32]).await?;
    let message = round_trip(&clinic, &Diagnosed("flu".to_owned())).await?;
    ensure!(Encrypted::key_id_of(message.body()) == Some("2026-01"));
});

example!(claim_check, "how_to_claim_check", 1, |mq| {
    let (broker, directory) = (MemoryBroker::new(), tempfile::tempdir()?);
    let scanner = connect(&broker.url(), directory.path()).await?;
    ensure!(round_trip(&scanner, &Scanned("x".repeat(1_000_000))).await?.body().len() < 100);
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
