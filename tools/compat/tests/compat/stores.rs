//! An upgraded service with default settings finishes what the releases left in the database.

use std::{assert_matches, fs, future::ready, sync::mpsc};

use acemq::{
    Client, HandlerError, Json, Message, OutboxRelay, Recurring,
    codec::AvroReader,
    idempotency::{Claim, IdempotencyStore as _},
    outbox::{Discard, OutboxStore as _, RelayOrder},
    saga::{FailureCause, SagaStatus},
    schema::{SchemaFormat, SchemaRegistry as _},
    streams::StreamCheckpointStore as _,
};
use acemq_sql::{SqlDatabase, SqlIdempotency, SqlOutbox, SqlSchemaRegistry, SqlStreamCheckpoints};
use anyhow::{Context as _, Result};
use sqlx::{AssertSqlSafe, Connection as _, Executor, MySql, Pool, Postgres, Sqlite};
use testkit::{MariaDbDatabase, PostgresDatabase, eventually};

use crate::{
    DEADLINE, V0_1_0A, V0_1_0C, V0_1_1, V0_1_2, V0_1_3, V0_1_4, V0_1_5, V0_1_6, V0_1_9, V0_1_10,
    V0_2_0, V0_3_0, couriers, limits, migration, own_commit, parcels, portable, properties, quotas,
    refunds, released, schema_ids,
    service::{self, DECADES, KEYS, OFFSET, SCHEMAS, TRIPS, TYPES, receive},
    stamps, visits,
};

/// The releases that have database dumps, oldest first.
const RELEASES: [&str; 12] = [
    V0_1_0A, V0_1_0C, V0_1_1, V0_1_2, V0_1_3, V0_1_4, V0_1_5, V0_1_6, V0_1_9, V0_1_10, V0_2_0,
    V0_3_0,
];

#[tokio::test]
async fn stored_work_finishes_on_sqlite() -> Result<()> {
    let directory = tempfile::tempdir()?;
    for release in RELEASES {
        let url = format!("sqlite:{}/{release}.db?mode=rwc", directory.path().display());
        upgrade::<Sqlite>(release, "sqlite.sql", &url).await.context(release)?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn stored_work_finishes_on_postgres() -> Result<()> {
    for release in RELEASES {
        let database = PostgresDatabase::create().await;
        upgrade::<Postgres>(release, "postgres.sql", database.url()).await.context(release)?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn stored_work_finishes_on_mariadb() -> Result<()> {
    for release in RELEASES {
        let database = MariaDbDatabase::create().await;
        upgrade::<MySql>(release, "mariadb.sql", database.url()).await.context(release)?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn stored_work_finishes_in_portable_tables() -> Result<()> {
    for release in [V0_1_4, V0_1_5] {
        let database = PostgresDatabase::create().await;
        let dump = fs::read_to_string(released(release, "portable.sql"))?;
        run_script::<Postgres>(database.url(), dump).await?;
        portable::finish(database.url(), "").await.context(release)?;
        if release == V0_1_5 {
            portable::finish_own_commit(database.url(), "").await?;
        }
    }
    let database = PostgresDatabase::create().await;
    let dump = fs::read_to_string(released(V0_1_9, "portable.sql"))?;
    run_script::<Postgres>(database.url(), dump).await?;
    portable::finish_properties(database.url(), "").await
}

async fn run_script<DB: SqlDatabase>(url: &str, sql: String) -> Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    // Not through the pool: a dump changes session settings.
    let mut connection = DB::Connection::connect(url).await?;
    if DB::NAME == "MySQL" {
        // The dump has values for a generated column, which strict mode rejects.
        sqlx::raw_sql("SET sql_mode = ''").execute(&mut connection).await?;
    }
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut connection).await?;
    Ok(connection.close().await?)
}

async fn upgrade<DB: SqlDatabase>(release: &str, dump: &str, url: &str) -> Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let position = |commit: &str| RELEASES.iter().position(|known| *known == commit);
    let is_at_least = |oldest: &str| position(release) >= position(oldest);
    if is_at_least(V0_1_4) {
        // These dumps have only the tables whose format has changed.
        run_script::<DB>(url, fs::read_to_string(released(V0_1_3, dump))?).await?;
        run_script::<DB>(url, "DROP TABLE acemq_saga".to_owned()).await?;
    }
    if is_at_least(V0_1_6) {
        run_script::<DB>(url, "DROP TABLE acemq_outbox".to_owned()).await?;
    }
    if is_at_least(V0_1_9) {
        run_script::<DB>(url, fs::read_to_string(released(V0_1_6, dump))?).await?;
    }
    if is_at_least(V0_1_10) {
        run_script::<DB>(url, fs::read_to_string(released(V0_1_9, dump))?).await?;
    }
    if is_at_least(V0_2_0) {
        run_script::<DB>(url, fs::read_to_string(released(V0_1_10, dump))?).await?;
    }
    if is_at_least(V0_3_0) {
        run_script::<DB>(url, fs::read_to_string(released(V0_2_0, dump))?).await?;
    }
    run_script::<DB>(url, fs::read_to_string(released(release, dump))?).await?;

    let pool = Pool::<DB>::connect(url).await?;
    let mq = acemq::connect(format!("memory://{release}-{dump}")).await?;
    service::declare(&mq).await?;
    outbox(&pool, &mq).await?;
    if is_at_least(V0_1_0C) {
        ordered_outbox(&pool, &mq).await?;
        timers(&pool, &mq).await?;
    }
    if is_at_least(V0_1_1) {
        named_timers(&pool, &mq).await?;
        step_in_doubt(&pool).await?;
    }
    if is_at_least(V0_1_2) {
        stranded_saga(&pool).await?;
        typed_inbox(&pool, &mq).await?;
    }
    if is_at_least(V0_1_10) {
        assert_eq!(refunds::handle_copies(&pool).await?, 0, "both copies are duplicates");
    }
    if is_at_least(V0_1_3) {
        causes(&pool, &mq).await?;
        visits::finish(&pool, &mq, "").await?;
    }
    if is_at_least(V0_1_4) {
        parcels::finish(&pool, "").await?;
    }
    if is_at_least(V0_1_5) {
        couriers::finish(&pool, "").await?;
        own_commit::finish(&pool, &mq, "").await?;
    }
    if is_at_least(V0_1_6) {
        quotas::finish(&pool, "").await?;
    }
    if is_at_least(V0_1_9) {
        properties::finish(&pool, "").await?;
    }
    if is_at_least(V0_2_0) {
        schema_ids::finish(&pool, &mq).await?;
    }
    if is_at_least(V0_3_0) {
        stamps::finish(&pool, "").await?;
        limits::finish(&pool, "").await?;
    }
    sagas(&pool, &mq).await?;
    idempotency(&pool, &mq).await?;
    registry(&pool).await?;
    checkpoints(&pool).await?;
    Ok(mq.close().await?)
}

async fn outbox<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let outbox = SqlOutbox::new(pool.clone());
    let relay = OutboxRelay::builder(mq, outbox.clone()).build();
    // The five below, and two messages of sagas.
    assert_eq!(relay.drain().await?, 7);
    receive(mq, "orders", Json, &["claimed", "failed", "waiting"]).await?;
    receive(mq, "secret", service::encrypted()?, &["encrypted"]).await?;
    receive(mq, "avro", AvroReader::new(SqlSchemaRegistry::new(pool.clone())), &["avro"]).await?;

    let stuck = outbox.stuck(10).await?;
    let stuck: Vec<_> =
        stuck.iter().map(|it| (&*it.id, it.attempts, it.last_error.as_deref())).collect();
    assert_eq!(stuck, [("stuck", 10, Some("unroutable"))]);
    migration::add_keyed_record(pool, mq, &outbox, "keyed").await?;
    assert!(outbox.retry("stuck").await?);
    assert_eq!(relay.drain().await?, 2);
    receive(mq, "orders", Json, &["keyed", "stuck"]).await?;
    assert_eq!(outbox.pending_count().await?, 0);
    Ok(relay.close().await?)
}

async fn ordered_outbox<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let outbox = service::ordered_outbox(pool)?;
    let relay = OutboxRelay::builder(mq, outbox.clone()).order(RelayOrder::PerOrderingKey).build();
    let expect = async |key, ids: &[&str]| {
        let mut ids = ids.to_vec();
        let queued = mq.peek("orders").allow_requeue().messages().await?;
        let queued: Vec<_> =
            queued.iter().map(|it| (it.envelope().id(), it.envelope().ordering_key())).collect();
        assert_eq!(queued, Vec::from_iter(ids.iter().map(|&id| (id, Some(key)))));
        ids.sort_unstable();
        receive(mq, "orders", Json, &ids).await
    };
    // "placed" is stuck and blocks its key. The third record is the hourly occurrence.
    assert_eq!(relay.drain().await?, 3);
    expect(KEYS[1], &["other", "due"]).await?;
    let jobs = mq.peek("jobs").allow_requeue().messages().await?;
    assert!(jobs[0].envelope().id().starts_with("hourly@"));
    // A stamped record follows those of its key that have no stamp.
    migration::add_keyed_record(pool, mq, &outbox, "shipped").await?;
    assert_eq!(relay.drain().await?, 0);
    assert!(outbox.retry("placed").await?);
    assert_eq!(relay.drain().await?, 3);
    expect(KEYS[0], &["placed", "paid", "shipped"]).await?;
    Ok(relay.close().await?)
}

/// A delayed record and an occurrence are not due for decades.
async fn timers<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let outbox = service::ordered_outbox(pool)?;
    assert_eq!(outbox.counts().await?.scheduled, 2);
    assert_eq!(outbox.discard("cancelled").await?, Discard::Removed);

    // With another id, old and new replicas would each publish the occurrence.
    let occurrence = "rarely@2069-12-07T00:00:00Z";
    assert!(outbox.state_of(occurrence).await?.is_some());
    service::schedule(mq, &outbox, "rarely", DECADES).await?;
    assert!(outbox.state_of(occurrence).await?.is_some());
    assert_eq!(outbox.counts().await?.scheduled, 1);
    Recurring::retire("rarely", mq, outbox.clone()).await?.close().await?;
    assert_eq!(outbox.counts().await?.scheduled, 0);
    Ok(())
}

/// Each stored setting is still found by its name, so it can be moved and cancelled.
async fn named_timers<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let outbox = service::timer_outbox(pool)?;
    let relay = OutboxRelay::builder(mq, outbox.clone()).build();
    let due = outbox.waiting_timers(Some("due"), 10).await?;
    assert_eq!((due.len(), relay.drain().await?), (1, 1));
    let fired = mq.peek("reminders").allow_requeue().messages().await?;
    assert_eq!(fired[0].envelope().id(), due[0]);

    assert_eq!(outbox.counts().await?.scheduled, 2);
    let moved = service::set_timer(pool, mq, KEYS[0], DECADES).await?;
    let mut transaction = pool.begin().await?;
    assert!(outbox.cancel_timer(&mut transaction, KEYS[1]).await?);
    transaction.commit().await?;
    assert_eq!(outbox.waiting_timers(None, 10).await?, [moved]);
    Ok(relay.close().await?)
}

/// A definite refusal does not rule out the effect of the attempt that the release made.
async fn step_in_doubt<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<()> {
    let (sender, calls) = mpsc::channel();
    let charge = service::charge(pool, move |call| {
        let is_charge = call.contains("charge");
        sender.send(call)?;
        if is_charge { Err(HandlerError::from(acemq::fatal("card declined"))) } else { Ok(()) }
    })?;
    assert_eq!(charge.run("doubtful", &100).await?.compensated(), ["card"]);
    assert_eq!(Vec::from_iter(calls.try_iter()), ["doubtful charge #2", "doubtful void #1"]);
    Ok(())
}

/// A release that can read the instance runs it from its first attempt, and clears the reason.
async fn stranded_saga<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<()> {
    let (sender, calls) = mpsc::channel();
    let charge = service::charge(pool, move |call| Ok(sender.send(call)?))?;
    let reason = async || {
        anyhow::Ok(charge.instances().find("stranded").await?.context("no instance")?.stranded)
    };
    assert!(reason().await?.is_some_and(|reason| reason.contains("expected a boolean")));
    assert!(charge.run("stranded", &100).await?.is_complete());
    assert_eq!(Vec::from_iter(calls.try_iter()), ["stranded charge #1"]);
    assert_eq!(reason().await?, None);
    Ok(())
}

/// 0.1.3 stored only a sentence for each, and later releases store the cause.
async fn causes<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let (visit, _calls) = visits::visit(pool, mq, "")?;
    for (id, cause) in [
        ("abandoned", Some(FailureCause::Abandoned)),
        ("cancelled", Some(FailureCause::Cancelled)),
        ("notified", None),
        ("timed-out", Some(FailureCause::TimedOut)),
        ("unanswered", Some(FailureCause::TimedOut)),
        ("undone", Some(FailureCause::Cancelled)),
        ("unstarted", Some(FailureCause::Cancelled)),
        ("waiting", None),
    ] {
        assert_eq!(visit.instances().find(id).await?.context(id)?.cause, cause, "{id}");
    }
    Ok(())
}

/// A stored id is a duplicate with its own type, and is parked with the other.
async fn typed_inbox<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let consumer = service::subscribe_with_inbox(pool, mq).await?;
    for id in TYPES {
        for message_type in TYPES {
            mq.send_to_queue("payments", &1).id(id).message_type(message_type).await?;
        }
    }
    eventually("two are duplicates and two are parked", DEADLINE, async || {
        let counters = consumer.counters();
        (counters.duplicates, counters.parked) == (2, 2)
    })
    .await;
    for parked in mq.peek("payments.parked").messages().await? {
        assert_ne!(parked.envelope().id(), parked.envelope().message_type());
    }
    Ok(consumer.close().await?)
}

async fn sagas<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let (sender, calls) = mpsc::channel();
    let trip = service::trip(pool, mq, move |call| ready(sender.send(call).map_err(Into::into)))?;
    let status = async |id| trip.instances().find(id).await.ok().flatten().map(|it| it.status);
    for (id, stored) in TRIPS {
        assert_eq!(status(id).await, Some(stored), "{id}");
    }
    let requests = mq.peek("rooms").allow_requeue().messages().await?;
    let ids: Vec<_> = requests.iter().map(|it| it.envelope().correlation_id()).collect();
    assert_eq!(ids, ["trip/completed", "trip/waiting"]);

    let (worker, input) = (trip.worker().start(), "Lima".to_owned());
    for id in ["crashed", "new", "retrying", "waiting"] {
        eventually(id, DEADLINE, async || status(id).await == Some(SagaStatus::Waiting)).await;
        service::book_room(pool, &trip, id, 202).await?;
        assert_eq!(trip.run(id, &input).await?.output(), Some(&202));
    }
    assert_eq!(trip.run("completed", &input).await?.output(), Some(&101));
    let undone = trip.run("compensating", &input).await?;
    assert_eq!(undone.compensated(), ["flight"]);
    assert!(undone.failure().context("no failure")?.reason().contains("card declined"));
    let undone = trip.instances().find("compensating").await?.context("no instance")?;
    assert_eq!(undone.cause, Some(FailureCause::Refused));
    worker.close().await?;

    let mut calls: Vec<_> = calls.try_iter().collect();
    calls.sort();
    let unfinished = [
        "compensating cancel(book(Lima)) #2",
        "crashed pay(book(Lima)) #2",
        "new book(Lima) #1",
        "new pay(book(Lima)) #1",
        "retrying pay(book(Lima)) #2",
    ];
    assert_eq!(calls, unfinished);
    Ok(())
}

async fn idempotency<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let keys = SqlIdempotency::new(pool.clone());
    let counts = keys.counts().await?;
    assert_eq!((counts.confirmed, counts.abandoned), (1, 1));
    assert_matches!(keys.try_claim("abandoned").await?, Claim::Owned(_));

    let (sender, handled) = mpsc::channel();
    let handler =
        move |it: Message<u8>| ready(sender.send(it.id().to_owned()).map_err(HandlerError::from));
    let consumer = mq.consumer("orders").idempotent(keys).start(handler).await?;
    for id in ["handled", "new"] {
        mq.send_to_queue("orders", &1).id(id).await?;
    }
    let mut ids = Vec::new();
    eventually("one is handled and one is a duplicate", DEADLINE, async || {
        ids.extend(handled.try_iter());
        !ids.is_empty() && consumer.counters().duplicates == 1
    })
    .await;
    assert_eq!(ids, ["new"]);
    Ok(consumer.close().await?)
}

async fn registry<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<()> {
    let registry = SqlSchemaRegistry::new(pool.clone());
    let all = registry.all().await?;
    let all: Vec<_> =
        all.iter().map(|it| (it.id.get(), &*it.subject, it.version, &*it.definition)).collect();
    assert_eq!(all, [(1, "Order", 1, SCHEMAS[0]), (2, "Order", 2, SCHEMAS[1])]);
    // Known schemas keep their ids, and a new one's comes from its fingerprint.
    for (schema, id) in [(SCHEMAS[0], 1), (SCHEMAS[1], 2), (r#""string""#, 2_054_778_994)] {
        let uncached = SqlSchemaRegistry::new(pool.clone());
        assert_eq!(uncached.register("Order", &SchemaFormat::Avro, schema).await?.get(), id);
    }
    assert_eq!(registry.latest("Order").await?.map(|it| it.version), Some(3));
    Ok(())
}

async fn checkpoints<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<()> {
    let checkpoints = SqlStreamCheckpoints::new(pool.clone());
    assert_eq!(checkpoints.load_or_insert("events", "audit", 0).await?, OFFSET);
    checkpoints.save("events", "audit", OFFSET + 1).await?;
    assert_eq!(checkpoints.load("events", "audit").await?, Some(OFFSET + 1));
    Ok(())
}
