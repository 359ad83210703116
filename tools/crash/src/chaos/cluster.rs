//! The broker's nodes, each in a network namespace on one bridge, and their faults.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, network};
use tokio::time::{Instant, sleep};

use super::{
    disk,
    plan::{Fault, Step},
    sandbox::{ip, run_on},
};
use crate::run_log::RunLog;

/// A shrunk disk is below the limit. The disks are memory, so the write-ahead log is kept short.
const CONFIGURATION: &str = "disk_free_limit.absolute = 64MB\nraft.wal_max_size_bytes = 16000000";
/// In seconds. Longer outages close the connections, and shorter ones do not.
const HEARTBEAT: u8 = 3;
/// The traffic that reaches a slow node, as a queueing discipline of `tc`.
const SLOW_LINK: &str = "tbf rate 256kbit burst 16kb latency 1s";
/// The timeout for an expected line in a node's log.
const LOG_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Cluster {
    nodes: Vec<OwnBroker>,
}

impl Cluster {
    pub(crate) async fn start(count: u8, rabbitmq4: bool) -> Result<Self> {
        network::add_bridge().await;
        let mut nodes: Vec<OwnBroker> = Vec::new();
        for number in 1..=count.into() {
            eprintln!("starting node {number}");
            let options = BrokerOptions {
                version: if rabbitmq4 { BrokerVersion::V4 } else { BrokerVersion::V3 },
                config: CONFIGURATION.to_owned(),
                host: Some(network::add_host(number).await),
                ..BrokerOptions::default()
            };
            let node = OwnBroker::start_with(options).await;
            // A node that fails to join starts standalone, so check that it joined.
            if let Some(first) = nodes.first() {
                logged(first, &format!("@{}' up", network::address(number)), 0).await?;
            }
            nodes.push(node);
        }
        Ok(Self { nodes })
    }

    /// The first node's URL. The driver declares there, so it hosts the classic queues.
    pub(crate) fn url(&self) -> String {
        self.nodes[0].url()
    }

    pub(crate) fn urls_for_workers(&self) -> String {
        let url = |node: &OwnBroker| format!("{}/%2f?heartbeat={HEARTBEAT}", node.url());
        self.nodes.iter().map(url).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn nodes(&mut self) -> &mut [OwnBroker] {
        &mut self.nodes
    }

    /// Injects the fault into a random node and reverts it. Returns the node's name.
    pub(super) async fn inject(&mut self, step: Step) -> Result<String> {
        let count = self.nodes.len();
        let number = fastrand::Rng::with_seed(step.seed).usize(1..=count);
        let node = &mut self.nodes[number - 1];
        match step.fault {
            Fault::NodeKill => {
                node.kill();
                sleep(step.lasts).await;
                node.restart().await;
            }
            Fault::NodeRestart => {
                node.stop().await;
                sleep(step.lasts).await;
                node.restart().await;
            }
            Fault::NodePause => {
                node.pause();
                sleep(step.lasts).await;
                node.resume();
            }
            Fault::NodeSlow => {
                let link = format!("dev node{number} root");
                run_on(&format!("tc qdisc add {link}"), SLOW_LINK.split(' ')).await?;
                sleep(step.lasts).await;
                run_on("tc qdisc delete", link.split(' ')).await?;
            }
            Fault::NodeCut => {
                ip(&format!("link set node{number} nomaster")).await?;
                sleep(step.lasts).await;
                ip(&format!("link set node{number} master hub")).await?;
                // An ARP query that failed during the cut would refuse the next connection.
                ip("neighbour flush all").await?;
            }
            Fault::NodePartition => {
                network::split(number, count).await;
                sleep(step.lasts).await;
                network::heal(number, count).await;
            }
            Fault::NodeDisk => {
                let from = node.log().len();
                disk::shrink(node.folder()).await?;
                logged(node, "disk resource limit alarm set", from).await?;
                sleep(step.lasts).await;
                disk::free(node.folder()).await?;
                logged(node, "disk resource limit alarm cleared", from).await?;
            }
            other => bail!("{} is no fault of a node", other.name()),
        }
        Ok(format!("node {number}"))
    }

    pub(crate) fn keep_logs(&self, run_log: &RunLog) -> Result<()> {
        (1..).zip(&self.nodes).try_for_each(|(number, node)| {
            run_log.keep(&format!("rabbitmq-{number}.log"), [node.log()])
        })
    }
}

/// Waits for `text` in a node's log, after byte offset `from`.
async fn logged(node: &OwnBroker, text: &str, from: usize) -> Result<()> {
    let end = Instant::now() + LOG_TIMEOUT;
    while !node.log().get(from..).is_some_and(|new| new.contains(text)) {
        ensure!(Instant::now() < end, "a node has not logged {text:?} in {LOG_TIMEOUT:?}");
        sleep(Duration::from_millis(250)).await;
    }
    Ok(())
}
