//! The first of three nodes is cut off from its peers for three minutes, but not from its clients.

use std::time::Duration;

use acemq::{ErrorKind, Queue, health::HealthStatus, outbox::RelayState};
use futures_util::future::join_all;
use serde_json::Value;
use testkit::{BrokerOptions, BrokerVersion, Node, OwnBroker, eventually, network};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{
    script::{Script, listens},
    service::{Replica, Service},
};
use crate::{
    on_call::{PATIENCE, Site, finding},
    support::Run as _,
};

const NODES: usize = 3;
const SPLIT: Duration = Duration::from_mins(3);
/// Less than the 45 s that a node needs to notice the split.
const UNNOTICED: Duration = Duration::from_secs(40);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak; needs RabbitMQ and root"]
async fn replicas_leave_paused_node_and_keep_order() {
    network::isolated(Box::pin(run())).await;
}

async fn run() {
    let nodes = start_cluster().await;
    let mut scripts = join_all(nodes.iter().map(|node| Script::start(node, "majority"))).await;
    let mut majority = Site::new(nodes[1].url(), "orders".to_owned()).await;
    majority.management = nodes[1].management_url();
    let urls = Vec::from_iter(nodes.iter().map(|node| node.url())).join(",");
    let service = Service::default();
    let mut replicas = Vec::new();
    for _ in 0..3 {
        replicas.push(service.start_replica(&urls).await);
    }
    replicas[0].mq.declare_queue(&Queue::new("audit")).await.expect("the queue");
    service.write(&majority.mq).await;
    service.catches_up(PATIENCE).await;
    let connections = connections_of(&nodes[1]).await;

    let split = async {
        network::split(1, NODES).await;
        let began = Instant::now();
        assert_sends_and_relays_fail(&replicas, began + UNNOTICED).await;
        scripts[0].until("paused").await;
        eprintln!("paused after {:?}", began.elapsed());
        assert!(!listens(&nodes[0]).await);
        timeout_at(began + SPLIT, service.catches_up(SPLIT)).await.expect("progress in the split");
        eprintln!("caught up after {:?}", began.elapsed());
        replicas.push(service.start_replica(&urls).await);
        majority.mq.declare_queue(&Queue::new("late")).await.expect("the queue");
        assert_doctor_names_node(&majority);
        sleep_until(began + SPLIT).await;

        network::heal(1, NODES).await;
        // A new script checks at once, while the node's deposed leaders still believe that they lead.
        scripts[0] = Script::start(&nodes[0], "majority").await;
        replicas.push(service.start_replica(&nodes[0].url()).await);
    };
    tokio::select! {
        () = Box::pin(split) => {}
        () = service.keep_writing(&majority.mq) => {}
    }
    service.catches_up(PATIENCE).await;
    for Replica { mq, .. } in &replicas {
        let is_up = async || mq.health().await.status == HealthStatus::Up;
        eventually("the replica is up", PATIENCE, is_up).await;
    }
    assert!(scripts[1..].iter().all(|script| !script.log().contains("paused")));
    let remaining = connections_of(&nodes[1]).await;
    assert!(connections.iter().all(|connection| remaining.contains(connection)));
    assert_doctor_names_late_queue(&majority).await;
}

async fn start_cluster() -> Vec<OwnBroker> {
    network::add_bridge().await;
    let mut nodes = Vec::new();
    for number in 1..=NODES {
        let options = BrokerOptions {
            version: BrokerVersion::V4,
            plugins: vec!["rabbitmq_management"],
            host: Some(network::add_host(number).await),
            ..BrokerOptions::default()
        };
        nodes.push(OwnBroker::start_with(options).await);
    }
    nodes
}

/// The Erlang processes of a node's client connections.
async fn connections_of(node: &Node) -> Vec<String> {
    let list = node.ctl(&["eval", "rabbit_networking:local_connections()."]).await;
    list.replace(['[', ',', ']'], " ").split_whitespace().map(str::to_owned).collect()
}

async fn assert_sends_and_relays_fail(replicas: &[Replica], until: Instant) {
    let sent = replicas[0].mq.send_to_queue("audit", &1).await;
    assert_eq!(sent.expect_err("no confirm").kind(), ErrorKind::Timeout);
    let is_failing =
        |replica: &Replica| matches!(replica.relay.state(), RelayState::Failing { .. });
    eventually("a relay fails", PATIENCE, async || replicas.iter().any(is_failing)).await;
    while Instant::now() < until {
        assert!(replicas.iter().any(is_failing));
        sleep(Duration::from_millis(100)).await;
    }
}

fn doctor(site: &Site) -> Vec<Value> {
    site.command("doctor --json").ended().objects()
}

fn assert_doctor_names_node(site: &Site) {
    let findings = doctor(site);
    assert_eq!(
        finding(&findings, "nodes", "problem")["message"],
        "acemq@10.0.0.1 is stopped, or cut off from the node that answered"
    );
}

/// A queue that is declared in a split never starts its member on the other side.
async fn assert_doctor_names_late_queue(site: &Site) {
    let mut findings = Vec::new();
    eventually("only the late queue lacks a member", PATIENCE, async || {
        findings = doctor(site);
        findings.iter().any(|finding| finding["message"] == "offline on acemq@10.0.0.1: late")
    })
    .await;
    finding(&findings, "dead letters", "ok");
}
