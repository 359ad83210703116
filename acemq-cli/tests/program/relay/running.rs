//! A running relay's metrics, health and wake-up latency.

use std::{fs, net::SocketAddr, process::Child, sync::Arc};

use testkit::{Proxy, eventually, http};

use super::{Database, PATIENCE, relay, until};
use crate::{
    broker::{Broker, on_every_broker},
    support::{Finish as _, Run as _, acemq},
};

pub(super) fn address(running: &mut Child) -> SocketAddr {
    serde_json::from_value(until(running, "serving")["address"].take()).expect("an address")
}

async fn wait_for_response(address: SocketAddr, path: &str, status: u16, words: &str) {
    eventually(&format!("{path} answers {status} with {words}"), PATIENCE, async || {
        let response = http(address, &format!("GET /acemq-{path}")).await;
        response.status == status && response.body.contains(words)
    })
    .await;
}

// promise: HE-8
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn relay_serves_metrics_and_health_names_outages() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let database = Database::sqlite();
        database.with_table().await;
        database.add(&broker.queue, 5).await;
        let mut proxy = Proxy::in_front_of(broker.url()).await;
        let mut command = relay(&broker, &database, ["--listen", "127.0.0.1:0", "--poll", "50ms"]);
        let mut running = command.env("ACEMQ_URL", proxy.url_for(broker.url())).spawn().unwrap();
        let address = address(&mut running);
        eventually("the records are counted", PATIENCE, async || {
            let metrics = http(address, "GET /acemq-metrics").await.body;
            let mut totals = metrics.lines().filter(|it| it.starts_with("acemq_outbox_total{"));
            totals.any(|total| total.contains("outcome=\"published\"") && total.ends_with(" 5"))
        })
        .await;
        wait_for_response(address, "info", 200, "acemq relay").await;
        wait_for_response(address, "health", 200, r#""name":"acemq_outbox","status":"up""#).await;

        database.run("ALTER TABLE acemq_outbox RENAME TO away").await;
        wait_for_response(address, "health", 200, r#""acemq_outbox","status":"degraded""#).await;
        database.run("ALTER TABLE away RENAME TO acemq_outbox").await;
        wait_for_response(address, "health", 200, r#"{"status":"up""#).await;

        proxy.cut().await;
        wait_for_response(address, "health", 503, "not connected").await;
        wait_for_response(address, "health/readiness", 503, "down").await;
        wait_for_response(address, "health/liveness", 200, "up").await;
        running.signal("TERM");
        running.finish().done();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn listen_address_precedence_is_flag_env_file() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let database = Database::sqlite();
        database.with_table().await;
        database.add(&broker.queue, 1).await;
        let taken = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let [in_file, in_environment, in_flag] =
            taken.each_ref().map(|it| it.local_addr().unwrap());
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, format!("[relay]\nlisten = '{in_file}'")).unwrap();
        let mut command = relay(&broker, &database, ["--config", file.path().to_str().unwrap()]);
        for (ended, address) in [
            (command.ended(), in_file),
            (command.env("ACEMQ_RELAY_LISTEN", in_environment.to_string()).ended(), in_environment),
            (command.args(["--listen", &in_flag.port().to_string()]).ended(), in_flag),
        ] {
            assert_eq!(ended.code, Some(2), "{ended:?}");
            assert!(ended.stderr.contains(&format!("at {address}: ")), "{ended:?}");
        }
        assert_eq!(broker.ready().await, 0, "nothing was done");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn duplicate_outbox_names_get_suffix() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let databases = [Database::sqlite(), Database::sqlite()];
        let mut text = String::new();
        for database in &databases {
            database.with_table().await;
            text += &format!("[[relay.outbox]]\ndatabase = '{}'\n", database.url);
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text).unwrap();
        let mut command = broker.acemq(["relay", "--once", "--json", "--config"]);
        let said = command.arg(file.path()).ended().done().objects();
        assert_eq!([&said[0]["of"], &said[1]["of"]], ["acemq_outbox", "acemq_outbox#2"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn sql_notify_wakes_relay_before_poll() {
    let database = Database::postgres().await;
    database.with_table().await;
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let mut running = relay(&broker, &database, ["--notify", "--poll", "1h"]).spawn().unwrap();
        until(&mut running, "active");
        for sent in 1..=3 {
            database.add(&broker.queue, 1).await;
            database.run("NOTIFY \"acemq_outbox@\"").await;
            broker.becomes_ready(sent).await;
        }
        running.signal("TERM");
        running.finish().done();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn confirm_timeout_from_flag_or_file_bounds_silence() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "[relay]\nconfirm-timeout = '300ms'").unwrap();
        for (flag, timeout) in [(None, "300ms"), (Some("--confirm-timeout=200ms"), "200ms")] {
            let database = Database::sqlite();
            database.with_table().await;
            let mut proxy = Proxy::in_front_of(broker.url()).await;
            let config = file.path().to_str().unwrap();
            let mut command = relay(&broker, &database, ["--poll", "50ms", "--config", config]);
            command.args(flag).env("ACEMQ_URL", proxy.url_for(broker.url()));
            let mut running = command.spawn().unwrap();
            until(&mut running, "active");
            proxy.stall();
            database.add(&broker.queue, 1).await;
            let failing = until(&mut running, "failing").to_string();
            proxy.restore().await;
            running.signal("TERM");
            running.finish().done();
            assert!(failing.contains(&format!("no confirm within {timeout}")), "{failing}");
        }
    })
    .await;
}

#[test]
fn confirm_timeout_of_zero_is_refused() {
    let ended = acemq(["relay", "--confirm-timeout", "0s"]).ended();
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(ended.stderr.contains("must be longer than 0s"), "{ended:?}");
}
