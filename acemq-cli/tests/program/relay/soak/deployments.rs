//! Other libraries' tables, poolers and logins.

use std::{process::Command, sync::Arc};

use testkit::{OwnMySql, PgBouncer, PostgresDatabase};

use super::{numbers, relay};
use crate::{
    broker::{Broker, on_every_broker},
    database::{Database, Kind},
    support::{Run as _, acemq},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn java_and_go_outboxes_are_relayed_and_retried() {
    let java = "exchange_name TEXT, payload TEXT, message_type TEXT DEFAULT 'placed', \
        correlation_id TEXT, causation_id TEXT, published_at TIMESTAMP, locked_by TEXT, \
        locked_until TIMESTAMP";
    let go = "exchange TEXT, body BLOB, content_type TEXT DEFAULT 'application/json', headers TEXT";
    on_every_broker("relay", async |broker: Arc<Broker>| {
        for (language, columns, named) in
            [("Java", java, "exchange_name, payload"), ("Go", go, "exchange, body")]
        {
            let (database, queue) = (Database::sqlite(), &broker.queue);
            let sql = format!(
                "CREATE TABLE acemq_outbox (id TEXT PRIMARY KEY, routing_key TEXT, {columns}, \
                 created_at TIMESTAMP DEFAULT CURRENT_TIMESTAMP, attempts INTEGER NOT NULL, \
                 last_error TEXT); INSERT INTO acemq_outbox (id, routing_key, {named}, attempts) \
                 VALUES ('a', '{queue}', '', '1', 0), ('b', '{queue}', '', '2', 10)"
            );
            database.run(&sql).await;
            let run = |line: &str| {
                let mut command = broker.acemq([]);
                command.args(line.split(' ')).env("ACEMQ_DATABASE_URL", &database.url).ended()
            };
            assert_eq!(run("outbox status --json").done().objects()[0]["stuck"], 1);
            assert_eq!(run("outbox stuck --json").done().objects()[0]["id"], "b");
            assert!(run("doctor --no-management").text().contains("holds 1 stuck record"));
            run("outbox retry b").done();
            let log = run("relay --once").done().text();
            assert!(log.contains(&format!("AceMQ for {language}")), "{log}");
            assert_eq!(log.contains("must replace"), language == "Go", "{log}");
            assert_eq!(numbers(&broker), [1, 2]);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL and PgBouncer"]
async fn relay_behind_pooler_refuses_only_notify() {
    let direct = PostgresDatabase::create().await;
    let settings = ["pool_mode = transaction"];
    let pooler = PgBouncer::in_front_of(direct.url(), &settings).await;
    let database = Database { url: pooler.url(), kind: Kind::Postgres(direct) };
    acemq(["outbox", "schema", "--apply", "--database", &database.url]).ended().done();
    on_every_broker("relay", async |broker: Arc<Broker>| {
        for body in ["1", "2", "3"] {
            let add =
                ["outbox", "add", "--database", &database.url, "--queue", &broker.queue, body];
            acemq(add).ended().done();
        }
        let refused = relay(&broker, &database, ["--once", "--notify"]).ended();
        assert_eq!(refused.code, Some(2), "{refused:?}");
        assert!(refused.stderr.contains("connect the relay directly"), "{refused:?}");
        relay(&broker, &database, ["--once", "--order", "strict"]).ended().done();
        assert_eq!(numbers(&broker), [1, 2, 3]);
    })
    .await;
}

// promise: SU-3
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn schema_apply_names_index_that_it_cannot_create() {
    let server = testkit::OwnPostgres::start().await;
    let url = server.url();
    let apply = |url: &str| acemq(["outbox", "schema", "--apply", "--database", url]).ended();
    apply(&url).done();
    let owner = sqlx::PgPool::connect(&url).await.unwrap();
    sqlx::raw_sql("CREATE ROLE shop LOGIN").execute(&owner).await.unwrap();
    let unprivileged = url.replacen("acemq_test", "shop", 1);
    let complete = apply(&unprivileged);
    assert_eq!((complete.code, &*complete.stderr), (Some(0), ""), "{complete:?}");

    sqlx::raw_sql("DROP INDEX acemq_outbox_due").execute(&owner).await.unwrap();
    let refused = apply(&unprivileged);
    assert_eq!(refused.code, Some(0), "{refused:?}");
    assert!(refused.stderr.contains("cannot create index acemq_outbox_due"), "{refused:?}");

    // The trigger stands for a table so large that the build takes a minute.
    let slow = "CREATE FUNCTION slow() RETURNS event_trigger LANGUAGE plpgsql \
        AS 'BEGIN PERFORM pg_sleep(60); END'; \
        CREATE EVENT TRIGGER slow ON ddl_command_end WHEN TAG IN ('CREATE INDEX') \
        EXECUTE FUNCTION slow()";
    sqlx::raw_sql(slow).execute(&owner).await.unwrap();
    let cancelled = apply(&url);
    assert_ne!(cancelled.code, Some(0), "{cancelled:?}");
    for part in ["cannot create index acemq_outbox_due", "CONCURRENTLY"] {
        assert!(cancelled.stderr.contains(part), "{cancelled:?}");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_default_login_without_tls_names_fix() {
    let server = OwnMySql::start();
    let apply = |url| acemq(["outbox", "schema", "--apply"]).env("DATABASE_URL", url).ended();
    let refused = apply(format!("{}?ssl-mode=disabled", server.url()));
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert!(refused.stderr.contains("remove ssl-mode=disabled"), "{refused:?}");
    apply(server.url().replace("mysql:", "mysql2:")).done();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and MySQL"]
async fn relay_and_doctor_name_unsupported_mysql_settings() {
    let server = OwnMySql::start();
    let url = server.url();
    acemq(["outbox", "schema", "--apply"]).env("DATABASE_URL", &url).ended().done();
    let root = sqlx::MySqlPool::connect(&server.root_url()).await.unwrap();
    for setting in ["binlog_format=STATEMENT", "autocommit=0"] {
        let set = sqlx::AssertSqlSafe(format!("SET GLOBAL {setting}"));
        sqlx::raw_sql(set).execute(&root).await.unwrap();
        on_every_broker("relay", async |broker: Arc<Broker>| {
            let run = |mut command: Command| command.env("DATABASE_URL", &url).ended();
            let relay = run(broker.acemq(["relay", "--once"]));
            assert!(relay.code == Some(2) && relay.stderr.contains(setting), "{relay:?}");
            let doctor = run(broker.acemq(["doctor", "--no-management", "--json"]));
            assert!(doctor.code == Some(2) && doctor.text().contains(setting), "{doctor:?}");
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn relay_once_in_strict_order_drains_table() {
    let databases = Database::all().await;
    for database in &databases {
        database.with_table().await;
    }
    on_every_broker("relay", async |broker: Arc<Broker>| {
        for database in &databases {
            database.add(&broker.queue, 10).await;
            let once = ["--once", "--order", "strict", "--batch", "1"];
            let log = relay(&broker, database, once).ended().done().objects();
            let drained = log.iter().find(|line| line["event"] == "drained").unwrap();
            assert!(drained["published"] == 10 && drained["left"] == 0, "{drained}");
        }
    })
    .await;
}
