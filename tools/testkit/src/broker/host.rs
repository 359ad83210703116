//! Runs nodes in network namespaces, so that they can form a cluster.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::shared::missing;

/// These nodes are reachable only from the caller's namespaces.
pub(super) const COOKIE: &str = "acemq-test-cluster";

/// The network namespace of an [`OwnBroker`](super::OwnBroker) that does not use the loopback
/// interface.
///
/// The node's directory becomes a `tmpfs`, which a test can fill. The caller must be in private
/// mount and PID namespaces, which clean up that mount and the node's `epmd`.
#[derive(Clone, Debug)]
pub struct Host {
    /// The network namespace, as `ip netns` names it.
    pub namespace: String,
    /// Its address there, which the caller can reach.
    pub address: Ipv4Addr,
    /// The address of a running node whose cluster it joins.
    pub joins: Option<Ipv4Addr>,
}

impl Host {
    pub(super) fn node(&self) -> String {
        node_at(self.address)
    }

    /// The same program and arguments, run in the namespace.
    pub(super) fn enter(&self, command: &Command) -> Command {
        let mut inside = Command::new("nsenter");
        inside.arg(format!("--net=/run/netns/{}", self.namespace));
        inside.arg(command.get_program()).args(command.get_args());
        inside
    }

    /// Lines of `rabbitmq.conf`.
    pub(super) fn configuration(&self) -> Vec<String> {
        let mut lines = vec!["loopback_users = none".to_owned()];
        if let Some(peer) = self.joins {
            lines.extend(cluster_formation(&node_at(peer), &self.node()));
        }
        lines
    }
}

/// The lines of `rabbitmq.conf` with which `node` joins `peer`.
pub(super) fn cluster_formation(peer: &str, node: &str) -> [String; 3] {
    [
        "cluster_formation.peer_discovery_backend = classic_config".to_owned(),
        format!("cluster_formation.classic_config.nodes.1 = {peer}"),
        format!("cluster_formation.classic_config.nodes.2 = {node}"),
    ]
}

fn node_at(address: Ipv4Addr) -> String {
    format!("acemq@{address}")
}

pub(super) fn mount_disk(folder: &Path) {
    let status = Command::new("mount").args(["-t", "tmpfs", "disk"]).arg(folder).status();
    assert!(status.expect("run mount").success(), "mount a tmpfs at {}", folder.display());
}

/// The path of libfaketime, after checking that this process may create namespaces and networks.
///
/// # Panics
///
/// When either is missing.
pub fn namespaces_and_faketime() -> PathBuf {
    let probe = Command::new("unshare")
        .args(["--net", "--pid", "--fork", "--mount-proc", "sh", "-c"])
        .arg("ip link add type bridge && ip link add type veth")
        .stderr(Stdio::null())
        .status();
    if !probe.is_ok_and(|status| status.success()) {
        missing("Linux namespaces", "be root, with the package iproute2");
    }
    faketime()
}

/// The path of libfaketime.
///
/// # Panics
///
/// When it is missing.
pub fn faketime() -> PathBuf {
    let debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    [&*debian, "/usr/lib64", "/usr/lib"]
        .into_iter()
        .map(|folder| Path::new(folder).join("faketime/libfaketimeMT.so.1"))
        .find(|library| library.exists())
        .unwrap_or_else(|| missing("libfaketime", "install the package libfaketime"))
}
