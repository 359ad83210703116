//! Calls the functions that the manual shows, on the in-memory broker and SQLite.
//!
//! The guide's chapters have whole programs, which run as doctests.

mod broadcast;
mod changing;
mod clients;
mod copies;
mod failures;
mod migration;
mod participant;
mod permissions;
mod recipes;
mod spawnable;
mod tenants;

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
        example!($name, manual::block!($page, $number);, |$mq| $body);
    };
    ($name:ident, $program:item, |$mq:ident| $body:block) => {
        mod $name {
            use super::*;
            $program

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

example!(flow_control, "how_to_retries", 3, |mq| {
    tokio::time::pause();
    mq.send_to_queue("orders", "o-1").message_type("order.placed").await?;
    let consumer = start(&mq).await?;
    acknowledges(&consumer, 1).await;
    ensure!(consumer.counters().retried == 1);
});

example!(shared_limit, "how_to_rate_limits", 1, |mq| {
    let inbox = SqliteIdempotency::new(database().await?.0);
    inbox.create_table_if_absent().await?;
    let consumer = start(&mq, inbox).await?;
    for order in ["o-1", "o-2"] {
        mq.send_to_queue("orders", order).message_type("order.placed").await?;
    }
    acknowledges(&consumer, 2).await;
});

example!(limited_call, "how_to_rate_limits", 2, |mq| {
    tokio::time::pause();
    let bank = RateLimit::per_second(1);
    let consumer = mq.consumer("orders").with_state(bank.clone()).start(charge).await?;
    for order in ["o-1", "one too many"] {
        mq.send_to_queue("orders", order).await?;
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    ensure!(consumer.counters().acknowledged == 1);
    ensure!(bank.wait_time().await? > Duration::from_secs(20));
});

example!(tenant_limit, "how_to_rate_limits", 3, |mq| {
    let inbox = SqliteIdempotency::new(database().await?.0);
    inbox.create_table_if_absent().await?;
    let throttled = RateLimit::per_second(5).shared(inbox.clone(), "tenant/acme");
    throttled.pause(Duration::from_hours(1)).await?;
    ensure!(admit(&inbox, "acme").await.is_err());
    admit(&inbox, "zenith").await?;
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
    use acemq::{HandlerError, Message, fatal};
    let reject = async |reason: Message<String>| {
        Err::<(), HandlerError>(fatal(reason.into_payload()).into())
    };
    let consumer = mq.consumer("orders").start(reject).await?;
    mq.send_to_queue("orders", "timed out").await?;
    mq.send_to_queue("orders", "invalid").await?;
    holds(&mq, "orders.dlq", 2).await;
    consumer.close().await?;
    ensure!(replay_timeouts(&mq).await? == 1);
});

example!(partitions, "how_to_partitions", 1, |mq| {
    let (pool, _) = database().await?;
    let inbox = SqliteIdempotency::new(pool);
    inbox.create_table_if_absent().await?;
    let consumer = start(&mq, inbox).await?;
    for order in 1..=3 {
        let paid = mq.send_to_queue("shipping", &order).message_type("order.paid");
        paid.ordering_key(order.to_string()).await?;
    }
    eventually("all are handled", DEADLINE, async || consumer.counters().acknowledged == 3).await;
});

example!(own_key, "how_to_idempotency", 1, |mq| {
    use acemq::consume::Router;
    use acemq_sql::{SqliteIdempotency, SqliteTx};
    async fn book(_: Message<Order>, _: &mut SqliteTx) -> anyhow::Result<()> {
        Ok(())
    }
    let inbox = SqliteIdempotency::new(database().await?.0);
    inbox.create_table_if_absent().await?;
    let router = Router::new().on("order.placed", book).on("order.paid", book);
    let billing = mq.subscribe("billing", router).consumer(|it| it.idempotency_key(key));
    let billing = billing.in_transaction(inbox).await?;

    for event in ["order.placed", "order.paid", "order.paid"] {
        mq.send_to_queue("billing", &Order { id: 1 }).message_type(event).await?;
    }
    for order in [Order { id: 2 }, Order { id: 3 }] {
        let send = mq.send_to_queue("billing", &order).message_type("order.placed");
        send.header("_watermill_message_uuid", "the same").await?;
    }
    acknowledges(&billing, 5).await;
    ensure!(billing.counters().duplicates == 2);
});

example!(recurring_job, "how_to_scheduling", 1, |mq| {
    use acemq::outbox::OutboxStore;
    let (_, outbox) = database().await?;
    let _hourly = start(&mq, outbox.clone()).await?;
    ensure!(outbox.counts().await?.scheduled >= 1);
});

example!(scheduling, "how_to_scheduling", 2, |mq| {
    tokio::time::pause();
    let scheduler = mq.scheduler().await?;
    remind(&scheduler).await?;
    tokio::time::sleep(Duration::from_secs(4 * 3_600)).await;
    holds(&mq, "orders", 1).await;
});

example!(pipeline_routes, "how_to_pipeline_routes", 1, |mq| {
    mod slip {
        manual::block!("how_to_pipeline_routes", 2);
        pub(super) async fn follow(invoices: &Pipeline<String>) -> acemq::Result<()> {
            send(invoices, &"final".to_owned()).await
        }
    }
    let (pool, outbox) = database().await?;
    sqlx::query("CREATE TABLE archive (invoice)").execute(&pool).await?;
    let inbox = SqliteIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    let invoices = start(&mq, inbox, outbox.clone()).await?;
    let _relay = acemq::OutboxRelay::builder(&mq, outbox.clone()).start();

    let run = without_approval(&invoices, &"draft".to_owned()).await?;
    let mut tx = pool.begin().await?;
    outbox.add(&mut tx, &run).await?;
    tx.commit().await?;
    let archived = async || sqlx::query("SELECT * FROM archive").fetch_one(&pool).await.is_ok();
    eventually("the draft skips its approval", DEADLINE, archived).await;

    let audit = acemq::Topology::from(acemq::Exchange::topic("audit"));
    mq.declare(&audit.bind("orders", "audit", "invoice.approved")).await?;
    slip::follow(&invoices).await?;
    holds(&mq, "orders", 1).await;
});

example!(process_manager, manual::recipe!("join");, |mq| {
    let (pool, outbox) = database().await?;
    let table = include_str!(concat!(env!("OUT_DIR"), "/how_to_recipes-1.sql"));
    sqlx::raw_sql(table).execute(&pool).await?;
    let (paid, packed) = ((true, false), (false, true));
    let events = [
        ("o-1", paid),
        ("o-2", packed),
        ("o-3", paid),
        ("o-3", paid),
        ("o-1", packed),
        ("o-2", paid),
        ("o-1", paid),
    ];
    let mut tx = SqliteTx::for_test(&pool).await?;
    for (order, flags) in events {
        let order = Message::for_test(order.to_owned());
        join((mq.clone(), outbox.clone()), order, flags, &mut tx).await?;
    }
    let ready = sqlx::query_scalar("SELECT CAST(body AS TEXT) FROM acemq_outbox ORDER BY 1");
    let ready: Vec<String> = ready.fetch_all(&mut *tx).await?;
    ensure!(ready == [r#""o-1""#, r#""o-2""#], "{ready:?}");
});

example!(saga_replies, "how_to_saga_services", 1, |mq| {
    use acemq::outbox::OutboxStore;
    let (pool, outbox) = database().await?;
    let store = SqliteSagaStore::new(pool.clone());
    store.create_table_if_absent().await?;
    let inbox = SqliteIdempotency::new(pool);
    inbox.create_table_if_absent().await?;
    let city = "Lima".to_owned();
    let saga = delivery(&mq, store, outbox.clone())?;
    let _worker = saga.worker().owned_by(&mq).start();
    for id in ["refused", "booked"] {
        ensure!(saga.start(id, &city).await? == acemq::saga::SagaBegun::New);
    }
    let sent = async || matches!(outbox.pending_count().await, Ok(2));
    eventually("both couriers are requested", DEADLINE, sent).await;

    let replies = start(&mq, saga.clone(), inbox).await?;
    for (id, number) in [("refused", None), ("booked", Some(7)), ("unknown", Some(8))] {
        let key = format!("delivery/{id}");
        mq.send_to_queue("courier.answered", &number).correlation_id(key).await?;
    }
    holds(&mq, "courier.answered.dlq", 1).await;
    ensure!(saga.run("refused", &city).await?.failed_at() == Some("book"));
    let booked = saga.run("booked", &city).await?;
    ensure!(booked.output().is_some_and(|label| label == "parcel 7 to Lima"));
    ensure!(replies.counters().retried == 0);
});

example!(impatient_checkout, "how_to_saga_steps", 1, |mq| {
    use acemq::saga::{Saga, SagaStatus, StepContext};
    use acemq_sql::SqliteTx;
    async fn in_stock(_: (), _: StepContext, _: &mut SqliteTx) -> anyhow::Result<Option<()>> {
        Ok(None)
    }
    let directory = tempfile::tempdir()?;
    let url = format!("sqlite:{}/shop.db?mode=rwc", directory.path().display());
    let pool = SqlitePool::connect(&url).await?;
    let store = SqliteSagaStore::new(pool.clone());
    store.create_table_if_absent().await?;
    let saga = Saga::durable("checkout", store);
    let saga = saga.wait_until("in_stock", Duration::from_hours(1), in_stock).build()?;
    let _worker = saga.worker().owned_by(&mq).start();

    ensure!(!place(&saga, &pool, "o-1").await?);
    let instance = saga.instances().find("o-1").await?;
    ensure!(instance.map(|instance| instance.status) == Some(SagaStatus::Compensated));
});

example!(changed_saga, "how_to_saga_changes", 1, |mq| {
    let (pool, _) = database().await?;
    let store = SqliteSagaStore::new(pool.clone());
    store.create_table_if_absent().await?;
    let _ = invoice_without_tax(&store)?.start("older", &100).await?;
    let saga = invoice(&store)?;
    ensure!(saga.run("older", &100).await?.output() == Some(&100));
    ensure!(saga.run("newer", &100).await?.output() == Some(&120));

    let _ = saga.start("before the rollback", &100).await?;
    let newer = Saga::durable("invoice", store.clone()).transactional_step("tax", add_tax);
    let rolled_back = Saga::durable("invoice", store.clone())
        .with_earlier(newer.transactional_step("bill", bill).build()?)
        .transactional_step("bill", bill)
        .build()?;
    ensure!(rolled_back.run("before the rollback", &100).await?.output() == Some(&120));
    ensure!(rolled_back.run("after the rollback", &100).await?.output() == Some(&100));

    let renamed = Saga::durable("invoice-2", store).transactional_step("bill", bill).build()?;
    for id in ["older", "renamed"] {
        let _ = renamed.start(id, &100).await?;
    }
    let under_both_names = include_str!(concat!(env!("OUT_DIR"), "/how_to_saga_changes-1.sql"));
    let repeated: Vec<String> = sqlx::query_scalar(under_both_names).fetch_all(&pool).await?;
    ensure!(repeated == ["older"], "{repeated:?}");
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

example!(loosely_labelled_json, "how_to_plain_clients", 2, |mq| {
    let billing = subscribe(&mq).await?;
    for content_type in ["text/plain", "application/octet-stream"] {
        let codec = acemq::codec::RawBytes::of_type(content_type);
        let orders =
            mq.publisher::<Vec<u8>>("", "billing").codec(codec).message_type("order.placed");
        orders.send(&br#"{"id": 7}"#.to_vec()).await?;
    }
    acknowledges(&billing, 2).await;
});

example!(confidential_documents, "how_to_large_payloads", 1, |mq| {
    let (broker, files) = (MemoryBroker::new(), tempfile::tempdir()?);
    let (pool, outbox) = database().await?;
    SqliteSchemaRegistry::new(pool.clone()).create_table_if_absent().await?;
    FileClaimCheckStore::new(files.path()).create_if_absent().await?;
    let service = connect(&broker.url(), &pool, Keyring::new("k", [7; 32])?, files.path()).await?;
    let index = async |_: acemq::Message<Uploaded>| anyhow::Ok(());
    let indexing =
        service.subscribe("indexing", acemq::consume::Router::new().on_event(index)).await?;
    for (id, words) in [("small", 1), ("large", 100_000)] {
        let document = Uploaded { id: id.to_owned(), text: "secret".repeat(words) };
        let record = service.record(&document).await?;
        let mut tx = pool.begin().await?;
        outbox.add(&mut tx, &record).await?;
        tx.commit().await?;
    }

    let mut stored: Vec<Vec<u8>> =
        sqlx::query_scalar("SELECT body FROM acemq_outbox").fetch_all(&pool).await?;
    for entry in files.path().read_dir()? {
        let path = entry?.path();
        if path.is_file() {
            stored.push(std::fs::read(path)?);
        }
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

example!(maintenance, "operations_maintenance", 1, |mq| {
    let inbox = acemq::idempotency::MemoryIdempotencyStore::new();
    start(&mq, database().await?.1, inbox, acemq::saga::MemorySagaStore::new()).close().await?;
});

example!(traces, "reference_telemetry", 1, |mq| {
    let exporter = opentelemetry_sdk::trace::InMemorySpanExporter::default();
    let provider = start_tracing(exporter.clone());
    mq.declare_queue(&Queue::new("traced").dead_letters()).await?;
    mq.send_to_queue("traced", "o-1").await?;
    provider.force_flush()?;
    ensure!(exporter.get_finished_spans()?.iter().any(|span| span.name == "traced publish"));
});

example!(java_saga, "reference_acemq_libraries", 1, |mq| {
    place(1).await?;
});

#[expect(dead_code, reason = "its `main` takes a fixed port, and waits for a signal")]
mod service_template {
    use acemq::outbox::OutboxStore as _;

    use super::{DEADLINE, MemoryBroker, database, ensure, eventually};

    manual::block!("guide_shutdown", 1);

    #[tokio::test]
    async fn hourly_report_is_handled() -> anyhow::Result<()> {
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).await?;
        let (_, outbox) = database().await?;
        let (_jobs, (billing, relay)) = tokio::try_join!(
            start_jobs(mq.clone(), outbox.clone()),
            start_messaging(mq.clone(), outbox.clone())
        )?;
        let is_scheduled = async || outbox.counts().await.is_ok_and(|counts| counts.scheduled > 0);
        eventually("a report is scheduled", DEADLINE, is_scheduled).await;
        outbox.fast_forward(Duration::from_secs(3_600)).await?;
        eventually("it is handled", DEADLINE, async || billing.counters().acknowledged > 0).await;
        ensure!(relay.failed() == 0);
        Ok(mq.close().await?)
    }
}
