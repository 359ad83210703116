//! `acemq relay`: outboxes of other writers, unavailable servers and signals.

mod gauges;
mod rotation;
mod rows;
mod running;
mod soak;

use std::{
    assert_matches,
    io::{BufRead as _, BufReader},
    process::{Child, Command},
    sync::Arc,
    time::Duration,
};

use serde_json::Value;

use crate::{
    broker::{Broker, on_every_broker},
    database::Database,
    support::{Finish as _, Run as _, acemq, closed_port},
};

const PATIENCE: Duration = Duration::from_secs(30);

fn relay<const N: usize>(broker: &Broker, database: &Database, arguments: [&str; N]) -> Command {
    let mut command = broker.acemq(["relay", "--json"]);
    command.args(arguments).env("ACEMQ_DATABASE_URL", &database.url);
    command
}

/// Reads the log up to an event.
fn until(child: &mut Child, event: &str) -> Value {
    let stdout = child.stdout.as_mut().expect("its standard output");
    // Unbuffered, because bytes that are read ahead would be lost.
    let mut lines = BufReader::with_capacity(1, stdout);
    loop {
        let mut line = String::new();
        let read = lines.read_line(&mut line).expect("a line");
        assert!(read > 0, "it ended before {event}");
        let said: Value = serde_json::from_str(&line).expect(&line);
        if said["event"] == event {
            return said;
        }
    }
}

/// The numbers that are on the queue, sorted.
fn numbers(broker: &Broker) -> Vec<u64> {
    let queue = &*broker.queue;
    let ended = broker.acemq(["consume", queue, "--json"]).ended().done();
    let mut numbers: Vec<u64> =
        ended.objects().iter().map(|message| message["body"].as_u64().expect("a number")).collect();
    numbers.sort_unstable();
    numbers
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn relay_publishes_sql_rows_and_stops_on_sigterm() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        for database in Database::all().await {
            database.with_table().await;
            database.add(&broker.queue, 300).await;
            let mut running = relay(&broker, &database, []).spawn().unwrap();
            assert_eq!(until(&mut running, "opened")["waiting"], 300);
            until(&mut running, "active");
            broker.becomes_ready(300).await;
            // Records committed while it runs are published too.
            database.add(&broker.queue, 20).await;
            broker.becomes_ready(320).await;
            running.signal("TERM");
            let ended = running.finish().done();
            let stopped = ended.objects().into_iter().find(|it| it["event"] == "stopped").unwrap();
            assert_eq!(stopped["published"], 320, "{stopped}");
            let expected: Vec<u64> =
                (1..=20).flat_map(|number| [number, number]).chain(21..=300).collect();
            assert_eq!(numbers(&broker), expected);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn signal_mid_relay_neither_loses_nor_duplicates() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        for (database, signal) in
            Database::all().await.into_iter().zip(["TERM", "HUP"].iter().cycle())
        {
            database.with_table().await;
            database.add(&broker.queue, 1000).await;
            let mut running = relay(&broker, &database, ["--batch", "1"]).spawn().unwrap();
            testkit::eventually("some are out", PATIENCE, async || broker.ready().await > 50).await;
            running.signal(signal);
            until(&mut running, "stopped");
            running.finish().done();
            let out = broker.ready().await;
            assert!((1..1000).contains(&out), "not in the middle: {out}");
            let ended = relay(&broker, &database, ["--once"]).ended().done();
            let drained = ended.objects().into_iter().find(|it| it["event"] == "drained").unwrap();
            assert_eq!(drained["published"].as_u64().unwrap() + out, 1000);
            assert_eq!(numbers(&broker), (1..=1000).collect::<Vec<_>>());
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn config_relays_several_databases_and_flags_override() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let databases = Database::all().await;
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("relay.toml");
        let mut text = "[relay]\nbatch = 7\npoll = '100ms'\n".to_owned();
        for (number, database) in databases.iter().enumerate() {
            database.with_table().await;
            database.add(&broker.queue, 30).await;
            let secret = folder.path().join(format!("url-{number}"));
            std::fs::write(&secret, &database.url).unwrap();
            let secret = secret.display();
            text += &format!(
                "[[relay.outbox]]\nname = 'outbox-{number}'\ndatabase-file = '{secret}'\n"
            );
        }
        std::fs::write(&file, text).unwrap();
        let file = file.to_str().unwrap();
        let ended = broker.acemq(["relay", "--once", "--json", "--config", file]).ended().done();
        let drained = ended.objects().into_iter().filter(|it| it["event"] == "drained");
        assert_eq!(drained.count(), databases.len());
        assert_eq!(numbers(&broker).len(), 30 * databases.len());
        // A database named by flags replaces the configured ones.
        let ended = broker
            .acemq(["relay", "--once", "--json", "--config", file])
            .args(["--database", &databases[0].url])
            .ended()
            .done();
        let drained: Vec<_> =
            ended.objects().into_iter().filter(|it| it["event"] == "drained").collect();
        assert_eq!(drained.len(), 1);
        assert_eq!(drained[0]["of"], "acemq_outbox");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn failed_records_are_named_and_exit_1() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let database = Database::sqlite();
        database.with_table().await;
        database.add("nobody-is-bound-here", 3).await;
        database.add(&broker.queue, 2).await;
        let ended = relay(&broker, &database, ["--once", "--max-attempts", "1"]).ended();
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(ended.stderr.contains("3 records are left"), "{ended:?}");
        let failed: Vec<_> =
            ended.objects().into_iter().filter(|it| it["event"] == "record-failed").collect();
        assert_eq!(failed.len(), 3, "{ended:?}");
        assert_eq!(failed[0]["routing_key"], "nobody-is-bound-here");
        assert_eq!(numbers(&broker), [1, 2]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn missing_or_mismatched_table_fails_relay_start() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        for database in Database::all().await {
            database.run("CREATE TABLE other (id VARCHAR(64) PRIMARY KEY, payload TEXT)").await;
            for wait in [&[][..], &["--wait"]] {
                let ended = relay(&broker, &database, []).args(wait).ended();
                assert_eq!(ended.code, Some(5), "{ended:?}");
                assert!(ended.stderr.contains("migration"), "{ended:?}");
                let ended = relay(&broker, &database, ["--table", "other"]).args(wait).ended();
                assert_eq!(ended.code, Some(2), "{ended:?}");
                assert!(ended.stderr.contains("routing_key"), "{ended:?}");
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn unreachable_servers_exit_3_unless_wait() {
    let (closed, _reserved) = closed_port();
    let database = Database::sqlite();
    database.with_table().await;
    let away = |arguments: &[&str], broker: &str, database: &str| {
        let mut command = acemq(["relay", "--json"]);
        command.args(arguments).env("ACEMQ_URL", broker).env("ACEMQ_DATABASE_URL", database);
        command
    };
    let broker = testkit::amqp_url();
    for (broker, database) in [
        (format!("amqp://127.0.0.1:{closed}").as_str(), &*database.url),
        (&*broker, format!("postgres://ada@127.0.0.1:{closed}/shop").as_str()),
    ] {
        let ended = away(&[], broker, database).ended();
        assert_eq!(ended.code, Some(3), "{ended:?}");
        assert!(ended.stderr.contains("--wait"), "{ended:?}");
        let mut waiting = away(&["--wait"], broker, database).spawn().unwrap();
        until(&mut waiting, "unreachable");
        waiting.signal("TERM");
        let ended = waiting.finish();
        assert_matches!(ended.code, Some(0 | 130), "{ended:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn relay_waits_for_late_broker() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let database = Database::sqlite();
        database.with_table().await;
        database.add(&broker.queue, 5).await;
        let mut proxy = testkit::Proxy::in_front_of(broker.url()).await;
        proxy.cut().await;
        let mut command = relay(&broker, &database, ["--wait"]);
        let mut running = command.env("ACEMQ_URL", proxy.url_for(broker.url())).spawn().unwrap();
        assert_eq!(until(&mut running, "unreachable")["of"], "broker");
        proxy.restore().await;
        until(&mut running, "active");
        broker.becomes_ready(5).await;
        running.signal("TERM");
        running.finish().done();
        assert_eq!(numbers(&broker), [1, 2, 3, 4, 5]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn failed_record_blocks_its_key_unless_order_is_relaxed() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        for (order, left) in [(vec![], 2), (vec!["--order", "relaxed"], 1)] {
            let database = Database::sqlite();
            database.with_table().await;
            database.add(&broker.queue, 2).await;
            let keys = r#"UPDATE acemq_outbox SET headers = '{"x-acemq-ordering-key":"a"}'"#;
            database.run(keys).await;
            let first = "SELECT id FROM acemq_outbox ORDER BY created_at, id LIMIT 1";
            let misroute = format!("UPDATE acemq_outbox SET routing_key = '' WHERE id = ({first})");
            database.run(&misroute).await;
            let ended = relay(&broker, &database, ["--once"]).args(order).ended();
            assert!(ended.text().contains(&format!("{left} left")), "{ended:?}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn coarse_times_warn_from_first_keyed_record() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let database = Database::postgres().await;
        database.with_table().await;
        database.run("ALTER TABLE acemq_outbox ALTER created_at TYPE TIMESTAMPTZ(0)").await;
        for (headers, warns) in [("{}", false), (r#"{"x-acemq-ordering-key":"a"}"#, true)] {
            database.add(&broker.queue, 1).await;
            database.run(&format!("UPDATE acemq_outbox SET headers = '{headers}'")).await;
            let ended = relay(&broker, &database, ["--once"]).ended();
            assert_eq!(ended.code, Some(0), "{ended:?}");
            assert_eq!(ended.stderr.contains("fractional digits"), warns, "{ended:?}");
        }
    })
    .await;
}
