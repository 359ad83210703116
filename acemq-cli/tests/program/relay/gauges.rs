//! A running relay's gauges during outages.

use std::{net::SocketAddr, sync::Arc};

use testkit::{Proxy, eventually, http};

use super::{Database, PATIENCE, relay, running::address};
use crate::{
    broker::{Broker, on_every_broker},
    support::{Finish as _, acemq, closed_port},
};

async fn wait_for_series(address: SocketAddr, series: &[&str]) {
    eventually(&format!("the scrape has {series:?}"), PATIENCE, async || {
        let scrape = http(address, "GET /acemq-metrics").await.body;
        series.iter().all(|series| scrape.lines().any(|line| line == *series))
    })
    .await;
}

const CONNECTED: &str =
    r#"acemq_connections{client="acemq-cli",role="publishing",state="connected"} 1"#;
const RECOVERING: &str =
    r#"acemq_connections{client="acemq-cli",role="publishing",state="recovering"} 1"#;

// promise: TE-10
#[tokio::test(flavor = "multi_thread")]
async fn relay_started_without_broker_reports_backlog_and_stuck_records() {
    let (closed, _reserved) = closed_port();
    let database = Database::sqlite();
    database.with_table().await;
    database.add("nobody", 7).await;
    database.run("UPDATE acemq_outbox SET attempts = 10").await;
    database.add("orders", 500).await;
    let mut command = acemq(["relay", "--json", "--wait", "--listen", "127.0.0.1:0"]);
    command.env("ACEMQ_URL", format!("amqp://127.0.0.1:{closed}"));
    let mut running = command.env("ACEMQ_DATABASE_URL", &database.url).spawn().unwrap();
    let series = [
        RECOVERING,
        r#"acemq_outbox_backlog{outbox="acemq_outbox"} 500"#,
        r#"acemq_outbox_stuck{outbox="acemq_outbox"} 7"#,
        r#"acemq_outbox_store_up{outbox="acemq_outbox"} 1"#,
    ];
    wait_for_series(address(&mut running), &series).await;
    running.signal("KILL");
    running.finish();
}

// promise: TE-10
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn idle_relay_reports_broker_outage_at_startup_and_later() {
    on_every_broker("relay", async |broker: Arc<Broker>| {
        let database = Database::sqlite();
        database.with_table().await;
        let mut proxy = Proxy::in_front_of(broker.url()).await;
        proxy.cut().await;
        let mut command = relay(&broker, &database, ["--wait", "--listen", "127.0.0.1:0"]);
        let mut running = command.env("ACEMQ_URL", proxy.url_for(broker.url())).spawn().unwrap();
        let address = address(&mut running);
        let empty = r#"acemq_outbox_backlog{outbox="acemq_outbox"} 0"#;
        wait_for_series(address, &[RECOVERING, empty]).await;
        proxy.restore().await;
        wait_for_series(address, &[CONNECTED]).await;
        proxy.cut().await;
        wait_for_series(address, &[RECOVERING]).await;
        running.signal("TERM");
        running.finish().done();
    })
    .await;
}
