use std::time::Duration;

use acemq::consume::RateLimit;
use acemq_sql::PostgresIdempotency;

use super::{FUTURE, hours_ago};
use crate::{database::Database, support::Run as _};

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn idempotency_keys_are_counted_and_purged() {
    let past = &*hours_ago(30);
    let keys = [
        (40, "CONFIRMED", FUTURE),
        (3, "CLAIMED", FUTURE),
        (2, "CLAIMED", past),
        (1200, "CONFIRMED", past),
    ];
    let rows = keys.iter().flat_map(|(count, state, expires)| {
        (0..*count)
            .map(move |key| format!("('orders/{count}-{key}', '{state}', {past}, {expires})"))
    });
    let insert = format!(
        "INSERT INTO acemq_idempotency (message_id, state, recorded_at, expires_at) VALUES {}",
        rows.collect::<Vec<_>>().join(", ")
    );
    for database in Database::all().await {
        database.migrate("idempotency").await;
        database.run(&insert).await;
        let transcript = database.transcript(&[
            "idempotency status",
            "idempotency purge",
            "idempotency schema --apply",
            "idempotency status --json",
            "idempotency schema --dialect postgres",
        ]);
        insta::assert_snapshot!("keys", transcript);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn only_paused_limits_are_listed_and_resumed() {
    let past = &*hours_ago(30);
    let insert = format!(
        "INSERT INTO acemq_idempotency (message_id, state, recorded_at, expires_at) VALUES \
         ('acemq.rate-limit/o''neill', 'LIMIT', {past}, {FUTURE}), \
         ('acemq.rate-limit/idle', 'LIMIT', {past}, {past}), \
         ('acemq.rate-limit/key', 'CONFIRMED', {past}, {FUTURE})"
    );
    for database in Database::all().await {
        database.migrate("idempotency").await;
        database.run(&insert).await;
        let limits = || database.command("idempotency limits --json").ended().done().objects();
        let resume = |name| database.command("idempotency resume").arg(name).ended().code;
        assert!(matches!(&*limits(), [limit] if limit["name"] == "o'neill"), "{:?}", limits());
        assert_eq!(["idle", "key", "o'neill"].map(resume), [Some(5), Some(5), Some(0)]);
        assert!(limits().is_empty());
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn resume_ends_the_pause_for_a_waiting_caller() {
    let database = Database::postgres().await;
    database.migrate("idempotency").await;
    let inbox = PostgresIdempotency::new(sqlx::PgPool::connect(&database.url).await.unwrap());
    let (bank, day) = (RateLimit::per_second(50).shared(inbox, "bank"), Duration::from_hours(24));
    let (log, _logging) = testkit::logs::of_this_thread();
    bank.pause(day).await.unwrap();
    assert_eq!(log.lines_with(&["INFO", "a rate limit is paused", "bank"]).len(), 1);

    let waiting = tokio::spawn(async move { bank.acquire_within(2 * day).await });
    let is_logged = async || !log.lines_with(&["waiting for a rate limit", "bank"]).is_empty();
    testkit::eventually("it waits", Duration::from_mins(1), is_logged).await;
    let listed = database.command("idempotency limits").ended().done().text();
    assert!(listed.contains("bank") && listed.contains("in 23h"), "{listed}");
    database.command("idempotency resume bank").ended().done();
    tokio::time::timeout(Duration::from_mins(1), waiting).await.unwrap().unwrap().unwrap();
}
