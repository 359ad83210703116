//! `deploy/rabbitmq/pause-minority` resumes exactly the nodes that it has paused.

use std::{fs, path::Path, process::Child};

use acemq::Queue;
use tempfile::NamedTempFile;
use testkit::{BrokerOptions, BrokerVersion, Node, OwnBroker, eventually};
use tokio::net::TcpStream;
use url::Url;

use crate::on_call::PATIENCE;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/rabbitmq/pause-minority");

/// The running script. Dropping it sends `SIGKILL`.
pub(super) struct Script {
    process: Child,
    log: NamedTempFile,
}

impl Script {
    /// Starts it beside `node`, and waits until it reports `state`.
    pub(super) async fn start(node: &Node, state: &str) -> Self {
        let log = NamedTempFile::new().expect("a log");
        let process = node.script(Path::new(SCRIPT)).stdout(log.reopen().expect("the log")).spawn();
        let script = Self { process: process.expect("run the script"), log };
        script.until(state).await;
        script
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("the log")
    }

    pub(super) async fn until(&self, state: &str) {
        let line = format!("state: {state}\n");
        eventually(&line, 2 * PATIENCE, async || self.log().ends_with(&line)).await;
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

pub(super) async fn listens(node: &Node) -> bool {
    let addresses = Url::parse(&node.url()).expect("a URL").socket_addrs(|| None);
    TcpStream::connect(&*addresses.expect("an address")).await.is_ok()
}

fn options() -> BrokerOptions {
    BrokerOptions { version: BrokerVersion::V4, ..BrokerOptions::default() }
}

/// Two nodes. The first was paused while the second was stopped, and its script was then killed.
async fn left_paused() -> Vec<OwnBroker> {
    let mut nodes = OwnBroker::start_cluster(options(), 2).await;
    nodes[1].stop().await;
    drop(Script::start(&nodes[0], "paused").await);
    nodes[1].restart().await;
    assert!(!listens(&nodes[0]).await);
    nodes
}

fn run_tool(node: &Node, tool: &str, arguments: &[&str]) {
    let status = node.script(Path::new(tool)).args(arguments).status();
    assert!(status.expect(tool).success());
}

#[tokio::test]
#[ignore = "soak; needs RabbitMQ"]
async fn restarted_script_resumes_its_own_pause_but_not_an_operators() {
    let nodes = left_paused().await;
    drop(Script::start(&nodes[0], "majority").await);
    assert!(listens(&nodes[0]).await);

    nodes[0].ctl(&["suspend_listeners"]).await;
    let _script = Script::start(&nodes[0], "majority").await;
    assert!(!listens(&nodes[0]).await);
}

#[tokio::test]
#[ignore = "soak; needs RabbitMQ"]
async fn paused_node_in_maintenance_stays_closed_until_revived() {
    let nodes = left_paused().await;
    run_tool(&nodes[0], "rabbitmq-upgrade", &["drain"]);
    let script = Script::start(&nodes[0], "maintenance").await;
    assert!(!listens(&nodes[0]).await);

    run_tool(&nodes[0], "rabbitmq-upgrade", &["revive"]);
    script.until("majority").await;
    assert!(listens(&nodes[0]).await);
}

#[tokio::test]
#[ignore = "soak; needs RabbitMQ"]
async fn queue_without_majority_does_not_keep_node_paused() {
    let mut nodes = OwnBroker::start_cluster(options(), 3).await;
    let mq = acemq::connect(nodes[0].url()).await.expect("a connection");
    mq.declare_queue(&Queue::new("orders")).await.expect("the queue");
    drop(mq);
    let third = nodes[2].ctl(&["eval", "node()."]).await;
    let third = third.trim().trim_matches('\'');
    run_tool(&nodes[0], "rabbitmq-queues", &["delete_member", "orders", third]);
    nodes[1].stop().await;
    nodes[2].stop().await;
    let script = Script::start(&nodes[0], "paused").await;

    nodes[2].restart().await;
    script.until("majority").await;
    assert!(listens(&nodes[0]).await);
}

#[tokio::test]
#[ignore = "soak; needs RabbitMQ"]
async fn script_waits_for_stopped_node_without_pausing_it() {
    let mut node = OwnBroker::start_with(options()).await;
    node.stop().await;
    let script = Script::start(&node, "unknown").await;
    node.restart().await;
    script.until("majority").await;
    assert!(!script.log().contains("paused"));
    assert!(listens(&node).await);
}
