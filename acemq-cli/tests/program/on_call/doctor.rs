//! `acemq doctor` without the management API, on every database, and with unavailable servers.

use std::net::TcpListener;

use acemq::{HandlerError, Queue, Saga, saga::StepContext};
use acemq_sql::{SqlDatabase, SqlSagaStore};
use serde_json::{Value, json};
use sqlx::{MySqlPool, PgPool, Pool, SqlitePool};

use super::{Site, finding, on_every_site, on_site};
use crate::{
    checkout::no_undo,
    database::{Database, Kind},
    support::{Finish as _, Run as _, acemq, closed_port},
};

impl Site {
    /// Runs the commands of a finding.
    pub(super) fn follow(&self, finding: &Value) {
        for command in finding["commands"].as_array().expect("commands") {
            let line = command.as_str().and_then(|line| line.strip_prefix("acemq "));
            self.ends(0, line.expect("a command of ours"));
        }
    }
}

// promise: BX-12
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_without_management_checks_named_queues() {
    on_every_site(async |site| {
        let findings = site.json(0, "doctor");
        for (check, status) in [
            ("broker", "ok"),
            ("alarms", "ok"),
            ("permissions", "ok"),
            ("management", "unknown"),
            ("database", "unknown"),
            ("queues", "warning"),
        ] {
            finding(&findings, check, status);
        }
        finding(&site.json(1, "doctor QUEUE --strict"), "consumers", "warning");
        finding(&site.json(5, "doctor QUEUE-gone"), "queues", "problem");
        let narrow = site.command("doctor QUEUE").env("COLUMNS", "40").ended().done().text();
        let (table, _advice) = narrow.rsplit_once("\n\n").unwrap();
        assert!(table.lines().all(|line| line.chars().count() <= 40), "{table}");

        site.with_dlq(Queue::classic).await;
        site.follow(finding(&site.json(1, "doctor QUEUE"), "dead letters", "problem"));
        let findings = site.json(1, "doctor QUEUE");
        let text = finding(&findings, "dead letters", "unknown")["message"].as_str().unwrap();
        assert!(text.starts_with("none ready"), "{text}");
        assert_eq!(finding(&findings, "consumers", "problem")["count"], 2);
    })
    .await;
}

// promise: BX-12
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn doctor_finds_failing_stuck_and_stale_records() {
    on_every_site(async |site| {
        for database in Database::all().await {
            site.database.clone_from(&database.url);
            database.with_table().await;
            database.add("orders", 3).await;
            database.run("ALTER TABLE acemq_outbox RENAME TO outgoing").await;
            database.run("ALTER TABLE acemq_outbox_keys RENAME TO outgoing_keys").await;
            let findings = site.json(5, "doctor --saga-table gone");
            finding(&findings, "outbox", "unknown");
            finding(&findings, "sagas", "problem");
            if !database.url.starts_with("sqlite") {
                finding(&findings, "clock", "ok");
            }

            let doctor = "doctor --outbox-table outgoing --max-attempts 4";
            database
                .run("UPDATE outgoing SET attempts = CASE body WHEN '1' THEN 1 ELSE 4 END")
                .await;
            let findings = site.json(1, doctor);
            for (status, count) in [("warning", 1), ("problem", 2)] {
                assert_eq!(finding(&findings, "outbox", status)["count"], count);
                site.follow(finding(&findings, "outbox", status));
            }
            let old = "UPDATE outgoing SET created_at = '2020-01-01 00:00:00.000000'";
            database.run(old).await;
            assert_eq!(
                finding(&site.json(1, doctor), "outbox", "problem")["message"],
                "outgoing holds 2 waiting records, and none was published recently"
            );

            let due = "'2099-01-01 00:00:00.000000'";
            let delay = format!(
                "UPDATE outgoing SET attempts = 0, created_at = {due}, locked_until = {due}"
            );
            database.run(&delay).await;
            let findings = site.json(0, doctor);
            let text = finding(&findings, "outbox", "ok")["message"].as_str().unwrap();
            assert!(text.ends_with("3 scheduled for later, none stuck or late"), "{text}");
        }
    })
    .await;
}

/// Starts one instance before a deploy that adds a step, and one after it.
async fn deploy_another_step(pool: Pool<impl SqlDatabase>) {
    let step = async |given: u32, _: StepContext| Ok::<_, HandlerError>(given);
    let store = SqlSagaStore::new(pool.clone());
    let steps = || Saga::durable("order", store.clone()).external_step("pay", step, no_undo);
    _ = steps().build().expect("a saga").start("old", &1).await.expect("a start");
    let new = steps().external_step("ship", step, no_undo).build().expect("a saga");
    _ = new.run("new", &1).await.expect("a run");
    pool.close().await;
}

// promise: SG-14
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn stranded_saga_is_found_and_abandoned_in_every_database() {
    let broker = testkit::amqp4_url();
    on_site(broker, async |site| {
        for database in Database::all().await {
            let url = &database.url;
            site.database.clone_from(url);
            // Creates the file on SQLite.
            database.run("SELECT 1").await;
            site.ends(0, "saga schema --apply");
            match database.kind {
                Kind::MariaDb(_) | Kind::MySql(_) => {
                    deploy_another_step(MySqlPool::connect(url).await.unwrap()).await
                }
                Kind::Postgres(_) => deploy_another_step(PgPool::connect(url).await.unwrap()).await,
                Kind::Sqlite(_) => {
                    deploy_another_step(SqlitePool::connect(url).await.unwrap()).await
                }
            }
            let old =
                |set: &str| format!("UPDATE acemq_saga SET {set} WHERE instance = 'order/old'");
            let past = "'2020-01-01 00:00:00.000000'";
            let waits = format!("created_at = {past}, updated_at = {past}, status = 'WAITING'");
            database.run(&old(&format!("{waits}, due_at = '2099-01-01 00:00:00.000000'"))).await;
            // An earlier list of steps is normal after a deploy.
            finding(&site.json(0, "doctor"), "sagas", "ok");
            assert_eq!(site.json(0, "saga steps order")[0]["steps"], json!(["pay"]));
            database.run(&old(&format!("due_at = {past}"))).await;
            let findings = site.json(1, "doctor");
            assert_eq!(
                finding(&findings, "sagas", "problem")["message"],
                "order has 1 unfinished instance with an earlier list of steps that no worker has \
                 claimed when due"
            );
            site.follow(finding(&findings, "sagas", "problem"));
            database.run("DELETE FROM acemq_saga WHERE instance = 'order/new'").await;
            assert_eq!(
                finding(&site.json(0, "doctor"), "sagas", "warning")["message"],
                "order has 1 unfinished instance that no worker has claimed when due"
            );

            site.fails(1, "saga resolve order/old --note undone --yes", "--abandon");
            site.fails(2, "saga resolve order/old --abandon --yes", "--note");
            site.fails(2, "saga resolve order/old --abandon --note undone", "--yes");
            let abandon = "saga resolve order/old --abandon --note undone --yes";
            assert_eq!(site.json(0, abandon)[0]["status"], "compensated");
            site.fails(1, abandon, "not unfinished");
            finding(&site.json(0, "doctor"), "sagas", "ok");
        }
    })
    .await;
}

#[test]
fn doctor_reports_unreachable_without_passwords() {
    let (closed, _reserved) = closed_port();
    let doctor = |port: u16, timeout| {
        let mut command = acemq(["doctor", "--json", "--timeout", timeout]);
        command.env("ACEMQ_URL", format!("amqp://ada:s3cret@127.0.0.1:{port}"));
        command.env("ACEMQ_DATABASE_URL", format!("postgres://ada:s3cret@127.0.0.1:{port}/shop"));
        command
    };
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    let waiting = doctor(port, "1h").spawn().unwrap();
    let _accepted = [silent.accept().unwrap(), silent.accept().unwrap()];
    waiting.signal("INT");
    assert_eq!(waiting.finish().code, Some(130));
    for (port, timeout, code) in [(closed, "1m", 3), (port, "200ms", 6)] {
        let ended = doctor(port, timeout).ended();
        assert_eq!(ended.code, Some(code), "{ended:?}");
        for check in ["broker", "database"] {
            assert!(finding(&ended.objects(), check, "problem")["advice"].is_string());
        }
        assert!(!(ended.text() + &ended.stderr).contains("s3cret"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn doctor_warns_about_outbox_that_nothing_purges() {
    let url = testkit::amqp4_url();
    for database in Database::all().await {
        database.with_table().await;
        database.add("orders", 3).await;
        database.run("UPDATE acemq_outbox SET published_at = created_at").await;
        let unpurged = || {
            let mut doctor = acemq(["doctor", "--no-management", "--json"]);
            doctor.env("ACEMQ_URL", &url).env("ACEMQ_DATABASE_URL", &database.url);
            let mut findings = doctor.ended().done().objects().into_iter();
            findings.find(|it| it["advice"].to_string().contains("Maintenance"))
        };
        assert_eq!(unpurged(), None);
        let age = "UPDATE acemq_outbox SET published_at = '2020-01-01 00:00:00' WHERE body <> '1'";
        database.run(age).await;
        let found = unpurged().unwrap();
        assert!(found["status"] == "warning" && found["count"] == 2, "{found}");
    }
}
