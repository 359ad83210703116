use std::time::Duration;

use acemq::{Saga, saga::StepContext};
use acemq_sql::{HandlerTransaction, SqlDatabase, SqlSagaStore};
use sqlx::{MySqlPool, PgPool, Pool, SqlitePool};
use testkit::eventually;

use crate::{
    database::{Database, Kind},
    times::parse_rfc3339,
};

// promise: SG-19
#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn waiting_saga_is_shown_cancelled_and_told_from_abandoned_one() {
    for database in Database::all().await {
        database.migrate("saga").await;
        let url = &database.url;
        match database.kind {
            Kind::MariaDb(_) | Kind::MySql(_) => {
                cancel(&database, MySqlPool::connect(url).await.unwrap()).await
            }
            Kind::Postgres(_) => cancel(&database, PgPool::connect(url).await.unwrap()).await,
            Kind::Sqlite(_) => cancel(&database, SqlitePool::connect(url).await.unwrap()).await,
        }
    }
}

async fn cancel<DB: SqlDatabase>(database: &Database, pool: Pool<DB>) {
    let never = async |(): (), _: StepContext, _: &mut HandlerTransaction<DB>| {
        Ok::<_, acemq::Error>(None::<()>)
    };
    let succeed = async |(): (), _: StepContext| Ok::<_, acemq::Error>(());
    let booking = Saga::durable("booking", SqlSagaStore::new(pool.clone()))
        .external_step("charge", succeed, succeed)
        .wait_until("confirmed", Duration::from_hours(60), never)
        .build()
        .expect("a saga");
    let worker = booking.worker().start();
    for id in ["trip-1", "trip-2"] {
        _ = booking.start(id, &()).await.expect("a start");
        let found = async || booking.instances().find(id).await.expect("a read").expect(id);
        let waits = async || found().await.waits_until.is_some();
        eventually("it waits", Duration::from_secs(30), waits).await;
    }
    worker.close().await.expect("a close");
    _ = booking.start("trip-3", &()).await.expect("a start");
    database.run("UPDATE acemq_saga SET claims = 1 WHERE instance = 'booking/trip-3'").await;
    let shown = &database.json("saga show booking/trip-1")[0];
    assert!(shown["current_step"] == "confirmed" && shown["waits_until"].is_string(), "{shown}");

    let mut transcript = database.transcript(&[
        "saga list --status waiting",
        "saga show booking/trip-1",
        "saga cancel booking/trip-1 --reason 'the guest called'",
        "saga cancel booking/trip-1 --reason 'the guest called' --yes",
        "saga cancel booking/trip-1 --reason again --yes",
        "saga cancel booking/trip-3 --reason 'the guest called' --yes",
        "saga resolve booking/trip-2 --abandon --note 'refunded by hand'",
        "saga resolve booking/trip-2 --abandon --note 'refunded by hand' --yes",
    ]);
    assert_eq!(booking.run("trip-1", &()).await.expect("a run").compensated(), ["charge"]);
    transcript +=
        &database.transcript(&["saga list --status compensated", "saga show booking/trip-1"]);
    insta::assert_snapshot!("cancelling", without_times(&transcript));
    assert_eq!(database.json("saga show booking/trip-2")[0]["abandoned"], true);
    pool.close().await;
}

/// Replaces timestamps and short ages, and the padding that depends on them.
pub(super) fn without_times(transcript: &str) -> String {
    let line = |line: &str| {
        let words = line.split_whitespace().map(|word| match word.trim_start_matches('(') {
            word if parse_rfc3339(word).is_some() => "TIME",
            exit_code if exit_code.ends_with(']') => exit_code,
            word if word.starts_with(|first: char| first.is_ascii_digit()) => "N",
            _ => word,
        });
        words.collect::<Vec<_>>().join(" ")
    };
    transcript.lines().map(line).collect::<Vec<_>>().join("\n")
}
