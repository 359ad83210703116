//! What a trace says when it cannot see.

use sqlx::{Connection as _, PgConnection};
use testkit::{OwnPostgres, PostgresDatabase};

use super::Story;
use crate::{
    console::scene::{Scene, headers, letter},
    database::{Database, Kind},
    support::{Run as _, acemq},
};

async fn sqlite() -> Database {
    let database = Database::sqlite();
    database.with_trace_tables().await;
    database
}

#[tokio::test]
async fn missing_key_is_doubted_unless_the_queue_has_keys_by_id() {
    let database = sqlite().await;
    for (queue, hours) in [("typed", 5), ("untyped", 4), ("custom", 3), ("bare", 2)] {
        database.published(&format!("to-{queue}"), queue, hours, "4711", "none").await;
    }
    database.published("earlier", "untyped", 3, "{}", "none").await;
    database.key("typed/other", "CONFIRMED", "type:placed").await;
    database.key("untyped/earlier", "CONFIRMED", "").await;
    database.key("custom/order-17", "CONFIRMED", "").await;
    database.key("to-bare", "CONFIRMED", "").await;
    for (queue, doubt) in [
        ("typed", None),
        ("untyped", None),
        ("custom", Some("its consumer appears to use a custom idempotency key")),
        ("bare", Some("no given inbox has keys of this queue")),
    ] {
        // Without a broker, it may also be a dead letter.
        let story = database.trace(&[&format!("to-{queue}")]);
        assert_eq!(story.outline(), format!("placed: published, {queue} unknown"));
        assert_eq!(story.entries[0]["steps"][1]["details"][1].as_str(), doubt);
        story.assert_says("no queue was searched");
    }
    database.trace(&["to-bare"]).assert_says("a consumer whose keys name no queue");
    let limited = database.trace(&["4711", "--limit", "3"]);
    assert_eq!(limited.ids(), ["to-untyped", "to-custom", "to-bare"]);
    limited.assert_says("more than 3 match");
}

#[tokio::test]
async fn unsearched_bodies_tables_and_databases_are_never_not_found() {
    let database = sqlite().await;
    // An encrypted or claim-checked body, and "4711" followed by a NUL byte.
    database.published("opaque", "q", 2, "rAEBc3RvcmVk", "none").await;
    database.published("binary", "q", 2, "NDcxMQA=", "none").await;
    database.run("UPDATE acemq_outbox SET body_encoding = 'base64'").await;
    let story = database.trace(&["4711"]);
    assert_eq!(story.ids(), ["binary"]);
    story.assert_says("cannot search the body of 1 record");
    story.assert_says("any earlier records were purged");

    let empty = Database::sqlite();
    empty.run("CREATE TABLE other (id INTEGER)").await;
    for (arguments, gap) in [
        (&["--outbox-table", "typo"][..], "no database has a table typo"),
        (&["--database", &empty.url], "has no outbox, inbox or saga table"),
        (&["--database", "sqlite:/nonexistent/shop.db"], "unable to open database file"),
    ] {
        let story = database.trace(&[&["4711"], arguments].concat());
        assert!(story.entries.is_empty() && story.code == Some(1), "{gap}");
        story.assert_says(gap);
    }
    for arguments in
        [&[" "][..], &["a", "--outbox-table", "a;b"], &["a", "--since", "1h", "--until", "2h"]]
    {
        let mut command = acemq(["trace", "--no-management", "--database", &database.url]);
        assert_eq!(command.args(arguments).ended().code, Some(2), "{arguments:?}");
    }
}

#[tokio::test]
async fn follow_ups_in_a_busy_outbox_are_found_near_their_cause_and_the_bound_is_stated() {
    let database = sqlite().await;
    database.published("cause", "q", 9, "{}", "none").await;
    database.key("q/cause", "CONFIRMED", "type:placed").await;
    let at = database.ago(8);
    database
        .run(&format!(
            "WITH RECURSIVE n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n WHERE n < 6000) \
             INSERT INTO acemq_outbox (id, exchange_name, routing_key, body, body_encoding, \
             content_type, headers, created_at, published_at) \
             SELECT n, '', 'q', '', 'utf-8', 'text/plain', '{{}}', {at}, {at} FROM n"
        ))
        .await;
    database.published("between", "q", 5, "{}", "cause").await;
    database.published("when-handled", "q", 1, "{}", "cause").await;
    let story = database.trace(&["cause"]);
    assert_eq!(story.ids(), ["cause", "when-handled"]);
    story.assert_says("the 5000 published after their cause was published or handled");
    let story = database.trace(&["cause", "--since", "10h"]);
    assert_eq!(story.ids(), ["cause", "between", "when-handled"]);
}

#[tokio::test]
async fn follow_up_behind_backlog_is_found_and_larger_backlog_is_a_gap() {
    let database = sqlite().await;
    database.published("cause", "q", 2, "{}", "none").await;
    database.key("q/cause", "CONFIRMED", "type:placed").await;
    assert!(database.trace(&["cause"]).lacks_only_the_broker());
    database.add("other", 6_000).await;
    database.published("next", "q", 0, "{}", "cause").await;
    database.run("UPDATE acemq_outbox SET published_at = NULL WHERE id = 'next'").await;

    let story = database.trace(&["cause"]);
    assert_eq!(story.ids(), ["cause", "next"]);
    assert!(!story.says("only the oldest unpublished records"));
    database.run("DELETE FROM acemq_outbox WHERE id = 'next'").await;
    assert!(database.trace(&["cause"]).lacks_only_the_broker());

    let at = database.ago(1);
    database
        .run(&format!(
            "WITH RECURSIVE n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n WHERE n < 95000) \
             INSERT INTO acemq_outbox (id, exchange_name, routing_key, body, body_encoding, \
             content_type, headers, created_at) \
             SELECT n, '', 'q', '', 'utf-8', 'text/plain', '{{}}', {at} FROM n"
        ))
        .await;
    let story = database.trace(&["cause"]);
    story.assert_says("but the trace is incomplete");
    story.assert_says("only the oldest unpublished records");
    assert_eq!(story.code, Some(1));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn locked_table_is_a_gap_and_the_server_cancels_the_statement() {
    let postgres = PostgresDatabase::create().await;
    let database = Database { url: postgres.url().to_owned(), kind: Kind::Postgres(postgres) };
    database.with_trace_tables().await;
    let mut locker = PgConnection::connect(&database.url).await.unwrap();
    sqlx::raw_sql("BEGIN; LOCK TABLE acemq_outbox").execute(&mut locker).await.unwrap();
    // On a busy machine, the client's own limit can end a run before its statement starts.
    testkit::eventually("the server cancels it", crate::console::PATIENCE, async || {
        let mut command =
            acemq(["trace", "4711", "--json", "--no-management", "--timeout", "200ms"]);
        let story = Story::of(&command.env("ACEMQ_DATABASE_URL", &database.url).ended());
        assert_eq!(story.code, Some(1));
        story.says("canceling statement due to statement timeout")
    })
    .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn keys_are_sampled_under_a_collation_that_ignores_punctuation() {
    let postgres = PostgresDatabase::create().await;
    let database = Database { url: postgres.url().to_owned(), kind: Kind::Postgres(postgres) };
    database.with_trace_tables().await;
    // It sorts as en_US.UTF-8 does, which need not be installed.
    database
        .run(
            "CREATE COLLATION words (provider = icu, locale = 'en-u-ka-shifted'); \
             ALTER TABLE acemq_idempotency ALTER message_id TYPE VARCHAR(255) COLLATE words; \
             INSERT INTO acemq_idempotency SELECT 'billing-1/o-' || n, 'CONFIRMED', 'type:placed', \
             now(), now() + INTERVAL '1 day' FROM generate_series(1, 100) AS n",
        )
        .await;
    database.published("o-2", "billing", 2, "{}", "none").await;
    assert!(database.trace(&["o-2"]).says("no given inbox"));
    database.key("billing/o-1", "CONFIRMED", "type:placed").await;
    assert!(!database.trace(&["o-2"]).says("no given inbox"));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn lagging_standby_gives_neither_waiting_nor_no_match() {
    let primary = OwnPostgres::start().await;
    let mut writer = PgConnection::connect(&primary.url()).await.unwrap();
    let schema = acemq(["outbox", "schema", "--database", &primary.url()]).ended().done().text();
    sqlx::raw_sql(sqlx::AssertSqlSafe(schema)).execute(&mut writer).await.unwrap();
    let insert = "INSERT INTO acemq_outbox (id, exchange_name, routing_key, body, body_encoding, \
                  content_type, headers, created_at) VALUES ($1, '', 'q', '', 'utf-8', '', '{}', now())";
    sqlx::query(insert).bind("early").execute(&mut writer).await.unwrap();
    let standby = primary.standby().await;
    let mut reader = PgConnection::connect(&standby.url()).await.unwrap();
    sqlx::raw_sql("SELECT pg_wal_replay_pause()").execute(&mut reader).await.unwrap();
    let trace = |server: &OwnPostgres, id| {
        let mut command = acemq(["trace", id, "--json", "--no-management"]);
        Story::of(&command.env("ACEMQ_DATABASE_URL", server.url()).ended())
    };
    assert_eq!(trace(&primary, "early").outline(), "message: waiting");
    testkit::eventually("the standby lags", crate::console::PATIENCE, async || {
        trace(&standby, "early").outline() == "message: unknown"
    })
    .await;
    trace(&standby, "late").assert_says("is a replica");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn purged_record_is_found_by_its_key_or_its_dead_letter() {
    let scene = Scene::new("purged").await;
    let (database, queue) = (sqlite().await, &scene.queue);
    database.key(&format!("{queue}/gone"), "CONFIRMED", "type:placed").await;
    database.published("o-1", queue, 72, "{}", "none").await;
    let follow_up = headers(&[("x-acemq-causation", "o-1")]).with_message_id("-x".into());
    scene.fail([letter(1), (follow_up, Vec::new())]).await;
    let trace = |text| database.trace(&[text, "--url", &scene.url, "--queue", queue]);

    let story = trace("gone");
    assert_eq!(story.outline(), format!("message: {queue} handled"));
    story.assert_says("it was purged");
    assert_eq!(story.summary["not_searched"].as_array().unwrap().len(), 1, "{:#}", story.summary);
    story.assert_says("waiting retries were not searched");
    // The record is older than the window.
    assert_eq!(trace("Customer-1").outline(), format!("placed: published, {queue} dead-lettered"));
    let story = trace("o-1");
    assert_eq!(story.ids(), ["o-1", "-x"]);
    story.assert_says("--id=-x");
    scene.holds(&scene.dlq, 2).await;
    scene.close().await;
}
