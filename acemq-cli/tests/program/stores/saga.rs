use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use acemq::{
    HandlerError, Saga,
    saga::{SagaBegun, StepContext},
};
use acemq_sql::{SqlDatabase, SqlSagaStore};
use sqlx::{MySqlPool, PgPool, Pool, SqlitePool};

use super::hours_ago;
use crate::{
    checkout::no_undo,
    database::{Database, Kind},
    support::Run as _,
    times::parse_rfc3339,
};

async fn charge(euros: u32, _: StepContext) -> Result<String, HandlerError> {
    Ok(format!("payment-{euros}"))
}

async fn reserve(_: String, _: StepContext) -> Result<u32, HandlerError> {
    Ok(12)
}

async fn release(_: u32, step: StepContext) -> Result<(), HandlerError> {
    if step.id() == "trip 8" {
        Err(HandlerError::from(acemq::fatal("the hotel is closed")))
    } else {
        Ok(())
    }
}

async fn fly(_: u32, step: StepContext) -> Result<bool, HandlerError> {
    if step.id() == "trip-6" {
        Ok(true)
    } else {
        Err(HandlerError::from(acemq::fatal("no seat is left")))
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn unresolved_sagas_are_listed_resolved_and_retried() {
    for database in Database::all().await {
        database.migrate("saga").await;
        let url = &database.url;
        match database.kind {
            Kind::MariaDb(_) | Kind::MySql(_) => {
                settle(&database, MySqlPool::connect(url).await.unwrap()).await
            }
            Kind::Postgres(_) => settle(&database, PgPool::connect(url).await.unwrap()).await,
            Kind::Sqlite(_) => settle(&database, SqlitePool::connect(url).await.unwrap()).await,
        }
    }
}

async fn settle(database: &Database, pool: Pool<impl SqlDatabase>) {
    let bank_is_back = Arc::new(AtomicBool::new(false));
    let is_back = Arc::clone(&bank_is_back);
    let refund = move |_: String, _: StepContext| {
        let refunded = is_back.load(Ordering::Relaxed).then_some(());
        async move {
            refunded.ok_or_else(|| HandlerError::from(acemq::fatal("the bank refused the refund")))
        }
    };
    let store = SqlSagaStore::new(pool.clone());
    let booking = Saga::durable("booking", store.clone())
        .external_step("charge", charge, no_undo)
        .external_compensation(refund)
        .external_step("reserve", reserve, no_undo)
        .external_compensation(release)
        .external_step("fly", fly, no_undo)
        .build()
        .expect("a saga");
    for id in ["trip-6", "trip-7", "trip 8"] {
        _ = booking.run(id, &250).await.expect("a run");
    }
    let renewal = Saga::durable("renewal", store)
        .external_step("charge", charge, no_undo)
        .build()
        .expect("a saga");
    let mut transaction = pool.begin().await.expect("a transaction");
    assert_eq!(renewal.begin(&mut transaction, "a/1", &9).await.expect("begun"), SagaBegun::New);
    transaction.commit().await.expect("a commit");
    let (earlier, later) = (hours_ago(51), hours_ago(50));
    let aged = format!(
        "UPDATE acemq_saga SET created_at = {earlier}, updated_at = {earlier}; \
         UPDATE acemq_saga SET due_at = {earlier} WHERE saga = 'renewal'; \
         UPDATE acemq_saga SET updated_at = {later} WHERE instance = 'booking/trip 8'"
    );
    database.run(&aged).await;

    assert_eq!(database.json("saga list booking --all").len(), 3);
    assert_eq!(database.json("saga list --status completed,running").len(), 2);
    assert_eq!(database.json("saga list --unchanged-for 51h").len(), 2);
    for (arguments, expected) in [
        ("PAYMENT-250", &["trip-7", "trip 8"][..]),
        ("'hotel is closed'", &["trip 8"]),
        ("trip-6", &["trip-6"]),
        ("booking/trip-6", &["trip-6"]),
        ("trip-6 --unresolved", &[]),
        ("p-6 --all", &["trip-6"]),
    ] {
        let found = database.json(&format!("saga list --search {arguments}"));
        assert_eq!(Vec::from_iter(found.iter().map(|it| &it["id"])), expected, "{arguments}");
    }
    let transcript = database.transcript(&[
        "saga list",
        "saga list --unresolved --limit 1",
        "saga show booking/trip-7",
        "saga show renewal/a/1",
        "saga show booking trip-9",
        "saga resolve booking/trip-6 --retry",
        "saga resolve booking/trip-7 --step fly --retry",
        "saga resolve booking/trip-7 --retry",
        "saga resolve 'booking/trip 8' --note called --yes",
        "saga resolve 'booking/trip 8' --step hotel --retry",
        "saga resolve 'booking/trip 8' --step reserve --note called",
        "saga resolve 'booking/trip 8' --step reserve --note called --yes",
        "saga resolve 'booking/trip 8' --note 'refunded by hand' --yes",
        "saga list --unresolved",
    ]);
    let words = transcript.split(' ');
    let words = words.map(|word| if parse_rfc3339(word).is_some() { "TIME" } else { word });
    insta::assert_snapshot!("settling", words.collect::<Vec<_>>().join(" "));

    let step = &database.json("saga show booking 'trip 8'")[0]["steps"][0];
    assert_eq!([&step["note"], &step["output"]], ["refunded by hand", "payment-250"]);
    bank_is_back.store(true, Ordering::Relaxed);
    _ = booking.run("trip-7", &250).await.expect("a run");
    assert_eq!(database.json("saga show booking/trip-7")[0]["status"], "compensated");

    database.run("UPDATE acemq_saga SET state = 'noise' WHERE saga = 'renewal'").await;
    assert!(database.json("saga list")[0]["fault"].is_string());
    pool.close().await;
}

#[tokio::test]
async fn suggested_command_quotes_hostile_id() {
    let database = Database::sqlite();
    database.migrate("saga").await;
    let store = SqlSagaStore::new(SqlitePool::connect(&database.url).await.unwrap());
    let saga = Saga::durable("s", store).external_step("charge", charge, no_undo).build().unwrap();
    for (id, word) in [
        ("'; echo $(echo owned) \"!", None),
        ("`;echo owned;`", Some("…")),
        ("\\\";echo owned >&2;#", Some("…")),
        ("\u{202e}owned", Some("…")),
    ] {
        _ = saga.run(id, &1).await.unwrap();
        let said = database.command("saga resolve --retry s").arg(id).ended().stderr;
        let (_, help) = said.split_once("help: ").expect(&said);
        let (suggested, _) = help.split_once(" shows its current").expect(help);
        for pasted in [suggested, suggested.trim_matches('`')] {
            let script = format!("acemq() {{ printf %s \"$3\" >&2; }}; {pasted}");
            let ran = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            let printed = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
            assert_eq!(printed, word.unwrap_or(&format!("s/{id}")), "{pasted}");
        }
    }
}
