use std::{sync::Arc, time::Duration};

use acemq::{Envelope, OutboxRecord};
use acemq_sql::SqliteOutbox;
use serde_json::json;

use super::{FUTURE, hours_ago};
use crate::{
    broker::{Broker, on_every_broker},
    database::Database,
    support::Run as _,
};

/// A Rails outbox table with a record in every state.
async fn outbox_with_every_state(database: &Database) {
    database.with_rails_outbox().await;
    let failed = |attempts, why| format!("attempts = {attempts}, last_error = '{why}'");
    let rows = [
        ("order-11", 240, format!("published_at = {}", hours_ago(240))),
        ("order-12", 80, format!("published_at = {}", hours_ago(77))),
        ("order-17", 75, failed(10, "no queue is bound for it")),
        ("order-18", 74, failed(10, "no queue is bound for it")),
        ("order-19", 51, failed(10, "the broker refused it")),
        ("order-20", 50, failed(3, "the broker refused it")),
        ("order-21", 49, format!("locked_by = 'relay-1', locked_until = {FUTURE}")),
        ("order-22", 49, "attempts = 0".to_owned()),
    ];
    let rows = rows.map(|(id, hours, state)| {
        format!(
            "INSERT INTO acemq_outbox (id, exchange_name, routing_key, body, body_encoding, \
             content_type, headers, created_at) \
             VALUES ('{id}', 'events', 'order.placed', '1', 'utf-8', 'text/plain', '{{}}', {}); \
             UPDATE acemq_outbox SET {state} WHERE id = '{id}'",
            hours_ago(hours)
        )
    });
    database.run(&rows.join("; ")).await;
}

// promise: OB-26
#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn stuck_rails_records_are_listed_and_retried() {
    for database in Database::all().await {
        outbox_with_every_state(&database).await;
        let first = &database.json("outbox stuck")[0];
        assert_eq!([&first["id"], &first["reason"]], ["order-17", "no queue is bound for it"]);
        let status = &database.json("outbox status --max-attempts 3")[0];
        assert_eq!([&status["stuck"], &status["failing"], &status["waiting"]], [4, 0, 1]);
        assert_eq!(status["oldest_seconds"].as_u64().unwrap() / 3600, 75);
        let transcript = database.transcript(&[
            "outbox status",
            "outbox stuck",
            "outbox stuck --failing",
            "outbox --table acemq_outbox stuck --limit 1",
            "outbox retry order-17 order-99",
            "outbox retry order-20",
            "outbox retry order-17 order-17",
            "outbox retry --all",
            "outbox stuck",
        ]);
        insta::assert_snapshot!("retrying", transcript);
    }
}

#[tokio::test]
async fn retry_and_republish_warn_about_records_past_the_retention() {
    let database = Database::sqlite();
    outbox_with_every_state(&database).await;
    let old = hours_ago(7 * 24);
    database.run(&format!("UPDATE acemq_outbox SET created_at = {old}")).await;
    for line in ["outbox retry order-17", "outbox retry --all", "outbox republish --since 9days"] {
        let transcript = database.transcript(&[line]);
        assert!(transcript.contains("receivers remember ids for 7 days"), "{transcript}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn records_are_shown_and_searched() {
    for database in Database::all().await {
        outbox_with_every_state(&database).await;
        let changes = "UPDATE acemq_outbox SET body = '{\"order\":4711}' WHERE id IN ('order-18', 'order-22'); \
             UPDATE acemq_outbox SET headers = '{\"x-acemq-correlation\":\"cart-5\"}' \
             WHERE id = 'order-19'; \
             UPDATE acemq_outbox SET headers = 'damaged' WHERE id = 'order-17'";
        database.run(changes).await;
        for (term, id, matched) in [
            (r#"'"Order": 4711'"#, "order-18", r#"body: {"order":4711}"#),
            ("cart-5", "order-19", "correlation id: cart-5"),
            ("r-17", "order-17", "id: order-17"),
        ] {
            let found = database.json(&format!("outbox stuck --search {term}"));
            let found = Vec::from_iter(found.iter().map(|it| [&it["id"], &it["matched"]]));
            assert_eq!(found, [[id, matched]]);
        }
        let shown = &database.json("outbox show order-19")[0];
        assert_eq!([&shown["state"], &shown["reason"]], ["stuck", "the broker refused it"]);
        assert_eq!(shown["headers"], json!({ "x-acemq-correlation": "cart-5" }));
        assert_eq!(database.json("outbox show order-11")[0]["state"], "published");
        let body = database.command("outbox show order-22 --body-only").ended().done();
        assert_eq!(body.text(), r#"{"order":4711}"#);
        for (id, said) in [("order-99", "is not in the outbox"), ("order-17", "headers")] {
            let ended = database.command(&format!("outbox show {id}")).ended();
            assert!(ended.code != Some(0) && ended.stderr.contains(said), "{ended:?}");
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn delayed_record_is_scheduled_and_needs_no_repair() {
    for database in Database::all().await {
        database.with_rails_outbox().await;
        let insert = format!(
            "INSERT INTO acemq_outbox (id, exchange_name, routing_key, body, body_encoding, \
             content_type, headers, created_at, locked_until) \
             VALUES ('reminder', '', 'emails', '1', 'utf-8', 'text/plain', '{{}}', {FUTURE}, {FUTURE})"
        );
        database.run(&insert).await;
        let status = &database.json("outbox status")[0];
        assert_eq!([&status["scheduled"], &status["waiting"], &status["failing"]], [1, 0, 0]);
        let transcript = database.transcript(&["outbox status", "outbox show reminder"]);
        assert!(transcript.contains("2099-01-01T00:00:00Z (in "), "{transcript}");
        assert!(!transcript.contains("help:") && !transcript.contains(" ago"), "{transcript}");
        assert!(database.transcript(&["outbox retry reminder"]).contains("is scheduled for later"));
        database.command("outbox discard reminder --yes").ended().done();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn outbox_deletion_requires_yes() {
    for database in Database::all().await {
        outbox_with_every_state(&database).await;
        let transcript = database.transcript(&[
            "outbox discard order-19",
            "outbox discard order-19 order-21 --yes",
            "outbox discard order-12 --yes",
            "outbox discard order-19 --yes",
            "outbox purge --older-than 7d",
            "outbox purge --older-than 7d --yes",
            "outbox purge --older-than 0s --yes --json",
            "outbox discard --all-stuck",
            "outbox discard --all-stuck --yes",
            "outbox status --quiet",
        ]);
        insta::assert_snapshot!("deleting", transcript);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn added_and_retried_record_is_published_once() {
    let databases = Database::all().await;
    for database in &databases {
        database.migrate("outbox").await;
    }
    on_every_broker("added 漢字", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        for database in &databases {
            let id = testkit::unique("o");
            let add = format!(
                "outbox add --json --queue '{queue}' --id {id} --type order.placed \
                 --message-version 2 --correlation-id c-1 --causation-id m-1 \
                 --ordering-key o-1 -H tries:=3"
            );
            for added in [true, false] {
                let said = database.command(&add).fed(b"\xff\0\x1b").done().objects();
                assert_eq!(said, [json!({ "id": id, "added": added })]);
            }
            database.run("UPDATE acemq_outbox SET attempts = 10").await;
            assert_eq!(database.json("outbox retry --all"), [json!({ "retried": 1 })]);
            database.command("relay --once").env("ACEMQ_URL", broker.url()).ended().done();
            let messages = broker.acemq(["consume", queue, "--json"]).ended().done().objects();
            assert_eq!(messages.len(), 1);
            let expected = json!({
                "id": id, "type": "order.placed", "version": 2, "correlation_id": "c-1",
                "causation_id": "m-1", "headers": { "tries": 3 }, "body_base64": "/wAb",
                "ordering_key": "o-1",
            });
            for (field, value) in expected.as_object().unwrap() {
                assert_eq!(&messages[0][field], value, "{field} of {messages:?}");
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn missing_keys_table_refuses_only_keyed_add_until_schema_is_applied() {
    let add = "outbox add --queue orders --ordering-key o-1 {}";
    for database in Database::all().await {
        database.with_table().await;
        database.run("DROP TABLE acemq_outbox_keys").await;
        let [finding] = &database.findings("outbox", "")[..] else { panic!("one finding") };
        assert_eq!(finding["status"], "ok");
        assert_eq!(database.command("outbox status").ended().done().stderr, "");
        let refused = database.command(add).ended();
        assert_eq!(refused.code, Some(5), "{refused:?}");
        let names = ["acemq_outbox_keys", "acemq outbox schema"];
        assert!(names.iter().all(|name| refused.stderr.contains(name)), "{refused:?}");

        database.command("outbox schema --apply").ended().done();
        database.command(add).ended().done();
        assert_eq!(database.findings("outbox", "")[0]["status"], "ok");

        database.run("UPDATE acemq_outbox_keys SET stamp = '2100-01-01 00:00:00'").await;
        let [finding] = &database.findings("outbox", "")[..] else { panic!("one finding") };
        assert_eq!(finding["status"], "warning");
        assert!(finding.to_string().contains("ahead of the database's clock"), "{finding}");
    }
}

#[tokio::test]
async fn stuck_threshold_follows_relay_max_attempts() {
    let database = Database::sqlite();
    outbox_with_every_state(&database).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[relay]\nmax-attempts = 3").unwrap();
    let mut stuck = database.command("outbox stuck --json --table main.acemq_outbox");
    let listed = |stuck: &mut std::process::Command| stuck.ended().done().objects().len();
    assert_eq!(listed(stuck.env("ACEMQ_CONFIG", file.path())), 4);
    assert_eq!(listed(stuck.env("ACEMQ_RELAY_MAX_ATTEMPTS", "11")), 0);
    assert_eq!(listed(stuck.args(["--max-attempts", "10"])), 3);
}

#[tokio::test]
async fn outbox_add_with_reused_id_exits_2() {
    let database = Database::sqlite();
    database.with_table().await;
    database.command("outbox add --queue orders --id 17 1").ended().done();
    let refused = database.command("outbox add --queue audit --id 17 1").ended();
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(["orders", "audit"].iter().all(|it| refused.stderr.contains(it)), "{refused:?}");
    assert!(!refused.stderr.contains("retry"), "{refused:?}");
}

#[tokio::test]
async fn republish_previews_filters_and_warns_about_age() {
    let database = Database::sqlite();
    outbox_with_every_state(&database).await;
    let purged = database.command("outbox republish --since 30d").ended();
    assert!(purged.stderr.contains("purged records cannot be recovered"), "{purged:?}");
    let transcript = database.transcript(&[
        "outbox republish --since 5d",
        "outbox republish --since 5d --until 6d --yes",
        "outbox republish --since 5d --until 4d --yes",
        "outbox republish --since 5d --exchange '' --yes",
        "outbox republish --since 5d --routing-key 'order.*' --yes",
        "outbox republish --since 5d --exchange events --routing-key order.placed --yes",
        "outbox republish --since 5d --json",
    ]);
    insta::assert_snapshot!("republishing", transcript);
}

#[tokio::test]
async fn timers_are_listed_earliest_first_and_by_name() {
    let database = Database::sqlite();
    outbox_with_every_state(&database).await;
    assert!(database.transcript(&["outbox timers"]).contains("no timer is waiting"));

    let pool = sqlx::SqlitePool::connect(&database.url).await.unwrap();
    let outbox = SqliteOutbox::new(pool.clone());
    let after = |hours: u64| {
        let envelope = Envelope::new("idle").with_id("unnamed");
        let record = OutboxRecord::new("", "carts", "text/plain", "", &envelope).unwrap();
        record.after(Duration::from_secs(hours * 3_600))
    };
    let mut transaction = pool.begin().await.unwrap();
    let id = outbox.set_timer(&mut transaction, "cart 17", &after(80)).await.unwrap();
    outbox.add(&mut transaction, &after(1)).await.unwrap();
    transaction.commit().await.unwrap();

    let listed = database.json("outbox timers");
    let listed = Vec::from_iter(listed.iter().map(|it| json!([it["id"], it["name"]])));
    assert_eq!(listed, [json!(["unnamed", null]), json!([id, "cart 17"])]);
    let named = database.transcript(&["outbox timers 'cart 17'"]);
    assert!(named.contains(&id) && named.contains("in 3 days"), "{named}");
    assert!(!named.contains("unnamed"), "{named}");
    let first = database.transcript(&["outbox timers --limit 1"]);
    assert!(first.contains("increase --limit") && !first.contains(&id), "{first}");
}
