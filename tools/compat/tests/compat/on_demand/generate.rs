//! Writes the fixtures into `$ACEMQ_FIXTURES`. Run it on a release only; see the README.

use std::{env, fs, future::pending, path::PathBuf, process::Command, time::Duration};

use acemq::{
    HandlerError, Message, OutboxRecord,
    codec::Avro,
    idempotency::{Claim, IdempotencyStore as _},
    outbox::{
        OutboxStore as _,
        store::{FailedRecord, RecordClaim},
    },
    saga::SagaStatus,
    schema::{SchemaFormat, SchemaRegistry as _},
    streams::StreamCheckpointStore as _,
};
use acemq_sql::{
    SqlDatabase, SqlIdempotency, SqlOutbox, SqlSagaStore, SqlSchemaRegistry, SqlStreamCheckpoints,
};
use anyhow::{Context as _, Result, bail, ensure};
use sqlx::{Executor, MySql, Pool, Postgres, Sqlite};
use testkit::{MariaDbDatabase, OwnBroker, PostgresDatabase, eventually};

use crate::{
    DEADLINE, couriers, deadlines, limits, own_commit, parcels, portable, properties, quotas,
    refunds, schema_ids,
    service::{
        self, DECADES, KEYS, OFFSET, PARTITIONS, SCHEMAS, SUBSCRIPTIONS, TRIPS, TYPES, emit,
    },
    snapshot::Snapshot,
    stamps, visits, waits,
};

const HOUR: Duration = Duration::from_secs(3_600);

fn fixture(name: &str) -> Result<PathBuf> {
    let directory = PathBuf::from(env::var_os("ACEMQ_FIXTURES").context("set ACEMQ_FIXTURES")?);
    fs::create_dir_all(&directory)?;
    Ok(directory.join(name))
}

#[tokio::test]
#[ignore = "writes fixtures"]
async fn messages() -> Result<()> {
    fs::create_dir_all(fixture("claims")?.join(".acemq-store"))?;
    let claims = service::claim_check(fixture("claims")?).threshold(16);
    let broker = OwnBroker::start().await;
    let mq = acemq::connect(broker.url()).client_name("shop").await?;
    service::declare(&mq).await?;
    let large = mq.publisher("", "large").codec(claims);
    emit!(large.send(), "claim-checked");
    let secret = mq.publisher("", "secret").codec(service::encrypted()?);
    emit!(secret.send(), "encrypted");

    let ledger = mq.partitions("ledger", PARTITIONS).await?.publisher();
    let journal = service::unlimited_partitions(&mq).await?.publisher();
    for (queue, is_ordered) in SUBSCRIPTIONS {
        service::subscribe(&mq, queue, is_ordered).await?.0.close().await?;
    }
    for (key, id) in [(KEYS[0], "placed"), (KEYS[1], "other"), (KEYS[0], "paid")] {
        emit!(ledger.send(key), id);
        emit!(journal.send(key), id);
        emit!(mq.send(), id);
    }

    fill_partitions(&broker, &mq).await?;
    crash(&broker, &mq).await?;

    let fail = async |message: Message<service::Order>| match message.id() {
        "dead" | "discarded" => Err::<(), _>(HandlerError::from(acemq::fatal("no such customer"))),
        _ => Err(std::io::Error::other("the warehouse is unavailable").into()),
    };
    let _consumer = mq.consumer("orders").retry(service::retry()).start(fail).await?;
    let orders = mq.publisher("", "orders");
    let fail_into = async |queue: &str, id: &str| {
        emit!(orders.send(), id);
        eventually(queue, DEADLINE, async || {
            mq.inspect_queue(queue).await.unwrap().unwrap().messages == 1
        })
        .await;
        anyhow::Ok(())
    };
    fail_into("orders.dlq", "discarded").await?;
    let saved = fs::File::create(fixture("discarded.jsonl")?)?;
    ensure!(mq.replay("orders").discard().save_to(saved).await?.moved == 1);
    fail_into("orders.dlq", "dead").await?;
    fail_into("orders.retry.quorum.30s", "retried").await?;
    let dead = mq.peek("orders.dlq").messages().await?;
    fs::write(fixture("export.jsonl")?, serde_json::to_string(&dead[0])? + "\n")?;
    let scheduler = mq.scheduler().await?;
    let reminders = scheduler.to("", "reminders");
    emit!(reminders.after(Duration::from_secs(45)), "scheduled");
    mq.close().await?;
    save_snapshot("broker.json", &Snapshot::capture(&broker).await?)
}

#[tokio::test]
#[ignore = "writes fixtures"]
async fn copies() -> Result<()> {
    let broker = OwnBroker::start().await;
    let mq = acemq::connect(broker.url()).client_name("shop").await?;
    refunds::leave_forwards(&mq).await?;
    refunds::leave_failures(&broker.url()).await?;
    mq.close().await?;
    save_snapshot("copies.json", &Snapshot::capture(&broker).await?)
}

#[tokio::test]
#[ignore = "writes fixtures"]
async fn waiting_retries() -> Result<()> {
    let broker = OwnBroker::start().await;
    let mq = acemq::connect(broker.url()).client_name("shop").await?;
    waits::leave_distant(&mq).await?;
    waits::leave(&mq).await?;
    mq.close().await?;
    save_snapshot("retries.json", &Snapshot::capture(&broker).await?)
}

#[tokio::test]
#[ignore = "writes fixtures"]
async fn expiring_copies() -> Result<()> {
    save_snapshot("deadlines.json", &deadlines::leave(&OwnBroker::start().await).await?)
}

fn save_snapshot(name: &str, snapshot: &Snapshot) -> Result<()> {
    Ok(fs::write(fixture(name)?, serde_json::to_string_pretty(snapshot)? + "\n")?)
}

/// Leaves two messages in the partitions of a subscription, and one that is not forwarded yet.
async fn fill_partitions(broker: &OwnBroker, mq: &acemq::Client) -> Result<()> {
    let replica = acemq::connect(broker.url()).drain_timeout(Duration::from_secs(1)).await?;
    let consumer = service::subscribe_in_partitions(&replica, |_| pending()).await?;
    let shipping = mq.publisher("", "shipping");
    emit!(shipping.send().ordering_key(KEYS[0]), "placed");
    emit!(shipping.send().ordering_key(KEYS[1]), "other");
    eventually("both run", DEADLINE, async || consumer.counters().in_flight == 2).await;
    ensure!(consumer.close().await.is_err(), "the handlers have finished");
    emit!(shipping.send().ordering_key(KEYS[0]), "paid");
    Ok(())
}

/// Leaves a message with a crash count in `rooms`.
async fn crash(broker: &OwnBroker, mq: &acemq::Client) -> Result<()> {
    let rooms = mq.publisher("", "rooms");
    emit!(rooms.send(), "crashed");
    for is_graceful in [false, false, true] {
        let mq = acemq::connect(broker.url()).drain_timeout(Duration::from_secs(1)).await?;
        let hang = |_: Message<service::Order>| pending::<Result<(), HandlerError>>();
        let consumer = mq.consumer("rooms").crash_limit(5).start(hang).await?;
        eventually("it runs", DEADLINE, async || consumer.counters().in_flight == 1).await;
        if is_graceful {
            ensure!(consumer.close().await.is_err(), "the handler has finished");
        }
    }
    Ok(())
}

#[tokio::test]
#[ignore = "writes fixtures"]
async fn databases() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("shop.db");
    let url = format!("sqlite:{}?mode=rwc", file.display());
    // The wildcard adds a table's indexes.
    let patterns: Vec<_> = tables().iter().map(|table| format!("{table}%")).collect();
    let mut dump = Command::new("sqlite3");
    dump.arg(file).arg(format!(".dump {}", patterns.join(" ")));
    write::<Sqlite>("sqlite.sql", &url, &mut dump).await?;

    let postgres = PostgresDatabase::create().await;
    write::<Postgres>("postgres.sql", postgres.url(), &mut pg_dump(postgres.url())).await?;

    let mariadb = MariaDbDatabase::create().await;
    let url = url::Url::parse(mariadb.url())?;
    let mut dump = Command::new("mariadb-dump");
    dump.args(["--compact", "--skip-extended-insert", "--default-character-set=utf8mb4"])
        .args(["--host", url.host_str().context("no host")?, "--user", url.username()])
        .args(["--port", &url.port().unwrap_or(3306).to_string(), &url.path()[1..]])
        .args(tables())
        .env("MYSQL_PWD", url.password().unwrap_or_default());
    write::<MySql>("mariadb.sql", mariadb.url(), &mut dump).await
}

#[tokio::test]
#[ignore = "writes fixtures"]
async fn portable_tables() -> Result<()> {
    let postgres = PostgresDatabase::create().await;
    portable::leave(postgres.url(), "").await?;
    portable::leave_own_commit(postgres.url(), "").await?;
    portable::leave_properties(postgres.url(), "").await?;
    save("portable.sql", &mut pg_dump(postgres.url()))
}

/// The tables to dump. If there are none, all are dumped.
fn tables() -> Vec<String> {
    let tables = env::var("ACEMQ_FIXTURE_TABLES").unwrap_or_default();
    tables.split_whitespace().map(str::to_owned).collect()
}

fn pg_dump(url: &str) -> Command {
    let mut dump = Command::new("pg_dump");
    dump.args(["--inserts", "--no-owner", "--dbname", url]);
    dump.args(tables().iter().map(|table| format!("--table={table}")));
    dump
}

async fn write<DB: SqlDatabase>(name: &str, url: &str, dump: &mut Command) -> Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let pool = Pool::<DB>::connect(url).await?;
    let mq = acemq::connect(format!("memory://{name}")).client_name("shop").await?;
    fill_keys_and_checkpoints(&pool).await?;
    fill_typed_inbox(&pool, &mq).await?;
    fill_outbox_and_registry(&pool, &mq).await?;
    fill_ordered_outbox(&pool, &mq).await?;
    fill_timers(&pool, &mq).await?;
    SqlSagaStore::new(pool.clone()).create_table_if_absent().await?;
    fill_doubts(&pool).await?;
    service::strand(&pool).await?;
    visits::leave(&pool, &mq, "").await?;
    parcels::leave(&pool, "").await?;
    couriers::leave(&pool, "").await?;
    own_commit::leave(&pool, "").await?;
    quotas::leave(&pool, "").await?;
    properties::leave(&pool, "").await?;
    schema_ids::leave(&pool, &mq).await?;
    stamps::leave(&pool, "").await?;
    limits::leave(&pool, "").await?;
    ensure!(refunds::handle_copies(&pool).await? == 2);
    // Dumped while the worker holds a lease, which is the state that a crash leaves.
    let _worker = fill_sagas(&pool, &mq).await?;
    save(name, dump)
}

fn save(name: &str, dump: &mut Command) -> Result<()> {
    let output = dump.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    // Without comments, and without directives for the databases' own clients.
    let is_sql = |line: &&str| !["\n", "--", "\\", "/*"].iter().any(|it| line.starts_with(it));
    let sql: String =
        str::from_utf8(&output.stdout)?.split_inclusive('\n').filter(is_sql).collect();
    Ok(fs::write(fixture(name)?, sql)?)
}

async fn fill_keys_and_checkpoints<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<()> {
    let keys = SqlIdempotency::new(pool.clone()).retention(DECADES);
    keys.create_table_if_absent().await?;
    // Through a consumer, so that the fixture also pins how a key is derived from a message.
    let mq = acemq::connect(format!("memory://{}", testkit::unique("keys"))).await?;
    service::declare(&mq).await?;
    let handler = async |_: Message<u8>| Ok::<_, HandlerError>(());
    let consumer = mq.consumer("orders").idempotent(keys.clone()).start(handler).await?;
    mq.send_to_queue("orders", &1).id("handled").await?;
    eventually("it is handled", DEADLINE, async || consumer.counters().acknowledged == 1).await;
    mq.close().await?;
    ensure!(matches!(keys.try_claim("abandoned").await?, Claim::Owned(_)));

    let checkpoints = SqlStreamCheckpoints::new(pool.clone());
    checkpoints.create_table_if_absent().await?;
    checkpoints.load_or_insert("events", "audit", 0).await?;
    Ok(checkpoints.save("events", "audit", OFFSET).await?)
}

/// Each message has its type as its id.
async fn fill_typed_inbox<DB: SqlDatabase>(pool: &Pool<DB>, mq: &acemq::Client) -> Result<()> {
    service::typed_inbox(pool)?.create_table_if_absent().await?;
    let consumer = service::subscribe_with_inbox(pool, mq).await?;
    for message_type in TYPES {
        mq.send_to_queue("payments", &1).id(message_type).message_type(message_type).await?;
    }
    eventually("both are handled", DEADLINE, async || consumer.counters().acknowledged == 2).await;
    Ok(consumer.close().await?)
}

async fn fill_outbox_and_registry<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &acemq::Client,
) -> Result<()> {
    let registry = SqlSchemaRegistry::new(pool.clone());
    registry.create_table_if_absent().await?;
    for schema in SCHEMAS {
        registry.register("Order", &SchemaFormat::Avro, schema).await?;
    }
    let outbox = SqlOutbox::new(pool.clone());
    outbox.create_table_if_absent().await?;
    let add = async |record| commit(pool, &outbox, record).await;
    let orders = mq.publisher("", "orders");
    add(emit!(orders.record(), "published")).await?;
    outbox.mark_published(&[claim(&outbox).await?]).await?;
    add(emit!(orders.record(), "claimed")).await?;
    claim(&outbox).await?;
    for (id, failures, delay) in [("stuck", 10, Duration::ZERO), ("failed", 1, HOUR)] {
        add(emit!(orders.record(), id)).await?;
        fail_oldest(&outbox, failures, delay).await;
    }
    add(emit!(orders.record(), "waiting")).await?;
    let secret = mq.publisher("", "secret").codec(service::encrypted()?);
    add(emit!(secret.record(), "encrypted")).await?;
    let avro = mq.publisher("", "avro").codec(Avro::registered(SCHEMAS[1], registry)?);
    add(emit!(avro.record(), "avro")).await
}

async fn fill_ordered_outbox<DB: SqlDatabase>(pool: &Pool<DB>, mq: &acemq::Client) -> Result<()> {
    let outbox = service::ordered_outbox(pool)?;
    outbox.create_table_if_absent().await?;
    let add = async |record| commit(pool, &outbox, record).await;
    let orders = mq.publisher("", "orders");
    add(emit!(orders.record().ordering_key(KEYS[0]), "placed")).await?;
    fail_oldest(&outbox, 10, Duration::ZERO).await;
    add(emit!(orders.record().ordering_key(KEYS[0]), "paid")).await?;
    for (id, delay) in [("due", HOUR), ("cancelled", DECADES)] {
        add(emit!(orders.record().ordering_key(KEYS[1]).after(delay), id)).await?;
    }
    add(emit!(orders.record().ordering_key(KEYS[1]), "other")).await?;
    service::schedule(mq, &outbox, "hourly", HOUR).await?;
    service::schedule(mq, &outbox, "rarely", DECADES).await
}

async fn fill_timers<DB: SqlDatabase>(pool: &Pool<DB>, mq: &acemq::Client) -> Result<()> {
    service::timer_outbox(pool)?.create_table_if_absent().await?;
    // "due" is moved once.
    for (name, delay) in [("due", DECADES), ("due", HOUR), (KEYS[0], DECADES), (KEYS[1], DECADES)] {
        service::set_timer(pool, mq, name, delay).await?;
    }
    Ok(())
}

/// Leaves a charge in doubt that waits for its retry.
async fn fill_doubts<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<()> {
    let charge = service::charge(pool, |_| Err(HandlerError::from("504")))?;
    let worker = charge.worker().start();
    ensure!(charge.start("doubtful", &100).await? == acemq::saga::SagaBegun::New);
    eventually("it is in doubt", DEADLINE, async || {
        matches!(charge.instances().find("doubtful").await, Ok(Some(it)) if it.steps[0].is_in_doubt)
    })
    .await;
    Ok(worker.close().await?)
}

async fn commit<DB: SqlDatabase>(
    pool: &Pool<DB>,
    outbox: &SqlOutbox<DB>,
    record: OutboxRecord,
) -> Result<()> {
    let mut transaction = pool.begin().await?;
    outbox.add(&mut transaction, &record).await?;
    Ok(transaction.commit().await?)
}

async fn claim<DB: SqlDatabase>(outbox: &SqlOutbox<DB>) -> Result<RecordClaim> {
    match &outbox.claim_batch(1, HOUR).await?[..] {
        [record] => Ok(record.claim().clone()),
        _ => bail!("no record to claim"),
    }
}

async fn fail_oldest<DB: SqlDatabase>(outbox: &SqlOutbox<DB>, failures: u32, delay: Duration) {
    for _ in 0..failures {
        eventually("it is due", DEADLINE, async || {
            let Ok(claim) = claim(outbox).await else { return false };
            let failed = FailedRecord::new(claim, "unroutable".to_owned(), delay);
            outbox.mark_failed(&[failed]).await.is_ok()
        })
        .await;
    }
}

async fn fill_sagas<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &acemq::Client,
) -> Result<acemq::saga::SagaWorker> {
    let trip = service::trip(pool, mq, |call: String| async move {
        match call.split('(').next() {
            Some("crashed pay") => pending().await,
            Some("compensating pay") => Err(HandlerError::from(acemq::fatal("card declined"))),
            Some("retrying pay" | "compensating cancel") => {
                Err(std::io::Error::other("unavailable").into())
            }
            _ => Ok(()),
        }
    })?;
    // One slot, which "crashed" occupies in the end, so "new" is never claimed.
    let worker = trip.worker().concurrency(1).start();
    for id in ["completed", "compensating", "retrying", "waiting", "crashed"] {
        ensure!(trip.start(id, &"Lima".to_owned()).await? == acemq::saga::SagaBegun::New);
        eventually(id, DEADLINE, async || {
            let Ok(Some(it)) = trip.instances().find(id).await else { return false };
            if id == "completed" && it.status == SagaStatus::Waiting {
                service::book_room(pool, &trip, id, 101).await.ok();
            }
            let is_booked = it.steps[0].made.is_some();
            is_booked && TRIPS.contains(&(id, it.status)) && it.is_held == (id == "crashed")
        })
        .await;
    }
    ensure!(trip.start("new", &"Lima".to_owned()).await? == acemq::saga::SagaBegun::New);
    Ok(worker)
}
