//! The search in each kind of database.

use super::Story;
use crate::{
    checkout::{Checkout, is_halted},
    console::{running::Console, scene::Scene},
    database::{Database, Kind},
    support::{Run as _, acemq},
};

impl Database {
    pub(super) async fn with_trace_tables(&self) {
        self.run("SELECT 1").await;
        for store in ["outbox", "idempotency", "saga"] {
            let sql = acemq([store, "schema", "--database", &self.url]).ended().done().text();
            self.run(&sql).await;
        }
    }

    /// An expression for the time so many hours ago.
    pub(super) fn ago(&self, hours: i32) -> String {
        match self.kind {
            Kind::Postgres(_) => format!("now() - INTERVAL '{hours} hours'"),
            Kind::MariaDb(_) | Kind::MySql(_) => {
                format!("utc_timestamp(6) - INTERVAL {hours} HOUR")
            }
            Kind::Sqlite(_) => {
                format!("strftime('%Y-%m-%d %H:%M:%f000', 'now', '{} hours')", -hours)
            }
        }
    }

    /// Adds a record for `queue` that was published so many hours ago.
    pub(super) async fn published(
        &self,
        id: &str,
        queue: &str,
        hours: i32,
        body: &str,
        cause: &str,
    ) {
        let (at, body) = (self.ago(hours), body.replace('\'', "''"));
        let headers = format!(r#"{{"x-acemq-type":"placed","x-acemq-causation":"{cause}"}}"#);
        self.run(&format!(
            "INSERT INTO acemq_outbox (id, exchange_name, routing_key, body, body_encoding, \
             content_type, headers, created_at, published_at) VALUES ('{id}', '', '{queue}', \
             '{body}', 'utf-8', 'application/json', '{headers}', {at}, {at})"
        ))
        .await;
    }

    /// Adds a key that was written an hour ago, and lasts for a day.
    pub(super) async fn key(&self, key: &str, state: &str, tag: &str) {
        let (at, until) = (self.ago(1), self.ago(-23));
        let values = format!("'{key}', '{state}', NULLIF('{tag}', ''), {at}, {until}");
        self.run(&format!("INSERT INTO acemq_idempotency VALUES ({values})")).await;
    }

    pub(super) fn trace(&self, arguments: &[&str]) -> Story {
        let mut command = acemq(["trace", "--json", "--timeout", "2m", "--no-management"]);
        Story::of(&command.env("ACEMQ_DATABASE_URL", &self.url).args(arguments).ended())
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn every_database_is_searched_by_id_text_and_window() {
    const HOSTILE: &str = "x'); DROP TABLE acemq_outbox; -- 100%_$1";
    for database in Database::all().await {
        database.with_trace_tables().await;
        database.published("old", "q", 72, r#"{"name": "MÜLLER", "order": 4711}"#, "none").await;
        database.published("new", "q", 3, r#"{"name":"Müller","order":4711}"#, "none").await;
        database.published("next", "q", 2, HOSTILE, "new").await;
        database.key("q/new", "CONFIRMED", "type:placed").await;
        database.key("q/next", "CLAIMED", "token").await;
        let at = database.ago(100);
        database
            .run(&format!(
                "INSERT INTO acemq_saga (instance, saga, steps, status, state, version, claims, \
                 created_at, updated_at) VALUES ('trip/done', 'trip', '', 'COMPLETED', '{{}}', 1, 0, \
                 {at}, {at}), ('trip/done-not', 'trip', '', 'UNRESOLVED', '{{}}', 1, 0, {at}, {at})"
            ))
            .await;

        let story = database.trace(&[r#""ORDER": 4711"#]);
        let outline = "placed: published, q handled\n> placed: published, q claimed";
        assert_eq!(story.outline(), outline, "{}: {:#}", database.url, story.summary);
        assert_eq!(database.trace(&["müller", "--since", "4days"]).ids(), ["old", "new", "next"]);
        assert_eq!(
            database.trace(&["4711", "--since", "4days", "--until", "2days"]).ids(),
            ["old"]
        );
        database.trace(&["old"]).assert_says("would have expired after 24h");
        // MySQL's string literals would need another escape.
        database.published("login", "q", 1, r#"{"user":"CORP~~jdoe"}"#, "none").await;
        let backslash = if matches!(database.kind, Kind::Postgres(_)) { "chr" } else { "char" };
        database
            .run(&format!("UPDATE acemq_outbox SET body = replace(body, '~', {backslash}(92))"))
            .await;
        assert_eq!(database.trace(&[r"CORP\jdoe"]).ids(), ["login"]);
        assert_eq!(database.trace(&[HOSTILE]).ids(), ["next"]);
        assert_eq!(database.trace(&["\\' OR 1=1 --"]).ids(), [""; 0]);
        assert_eq!(database.trace(&["done"]).outline(), "saga: completed");
        let sagas = database.trace(&["done", "--loose"]);
        assert_eq!(sagas.outline(), "saga: completed\nsaga: unresolved", "{:#}", sagas.summary);
        sagas.assert_says("acemq saga show trip/done-not");
        assert!(sagas.lacks_only_the_broker(), "{:#}", sagas.summary);
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn id_of_handled_record_also_finds_what_is_unfinished() {
    let (checkout, database) = Checkout::on_sqlite().await;
    for store in ["outbox", "idempotency"] {
        let sql = acemq([store, "schema", "--database", &database.url]).ended().done().text();
        database.run(&sql).await;
    }
    database.published("o-7006", "q", 2, "{}", "none").await;
    database.key("q/o-7006", "CONFIRMED", "type:placed").await;
    database.published("receipt", "q", 1, r#"{"order":"o-7006"}"#, "none").await;
    assert_eq!(database.trace(&["o-7006"]).ids(), ["o-7006"], "history needs a period");

    database
        .run("UPDATE acemq_outbox SET published_at = NULL, attempts = 10 WHERE id = 'receipt'")
        .await;
    let story = database.trace(&["o-7006"]);
    assert_eq!(story.ids(), ["o-7006", "receipt"]);
    assert!(story.headline().contains("is stuck"), "{}", story.headline());
    let scene = Scene::new("stuck").await;
    let console = Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await;
    console.until("/search?search=o-7006", "is stuck").await;
    scene.close().await;

    // 700 is the instance's input.
    checkout.start("refused", is_halted).await;
    database.published("700", "q", 2, "{}", "none").await;
    assert_eq!(database.trace(&["700"]).ids(), ["700", "checkout/refused"]);
}
