//! A bridge between network namespaces, for a cluster that can be split. Nodes are numbered from 1.
//!
//! The caller must be in private network, mount and PID namespaces.

use std::{env, net::Ipv4Addr};

use tokio::process::Command;

use crate::{Host, rerun_this_test};

/// The last octet of the bridge's address, which the clients use.
const BRIDGE: usize = 254;
/// Set for a test that runs in its own namespaces.
const ISOLATED: &str = "ACEMQ_TEST_ISOLATED";
/// PID 1 stays a shell, which reaps the orphans of killed servers.
const INIT: &str = r#"mount -t tmpfs test /run && ip link set lo up && "$@"; exit $?"#;

/// Reruns the calling test in private namespaces, and awaits `test` only there. Needs root.
///
/// # Panics
///
/// When the test fails, or the namespaces cannot be created.
pub async fn isolated(test: impl Future<Output = ()>) {
    if env::var_os(ISOLATED).is_some() {
        return test.await;
    }
    let rerun = rerun_this_test();
    let status = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare", "--kill-child", "--net", "--pid", "--mount-proc"])
        .args(["sh", "-c", INIT, "init"])
        .arg(rerun.get_program())
        .args(rerun.get_args())
        .env(ISOLATED, "1")
        .env("TMPDIR", "/run")
        .status();
    let status = status.await.expect("run setpriv and unshare, of the package util-linux");
    assert!(status.success(), "the test failed in its namespaces, which need root and iproute2");
}

/// The address of a node.
pub fn address(number: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, number as u8)
}

/// Creates the bridge, which is named `hub`.
pub async fn add_bridge() {
    ip("link add name hub address 02:00:00:00:00:01 up type bridge").await;
    ip(&format!("address add {}/24 dev hub", address(BRIDGE))).await;
}

/// Creates a node's namespace and its link to the bridge, both named `node{number}`.
pub async fn add_host(number: usize) -> Host {
    let name = format!("node{number}");
    ip(&format!("netns add {name}")).await;
    ip(&format!("link add name {name} type veth peer name eth0 netns {name}")).await;
    ip(&format!("link set {name} master hub up")).await;
    ip(&format!("-n {name} address add {}/24 dev eth0", address(number))).await;
    ip(&format!("-n {name} link set eth0 up")).await;
    ip(&format!("-n {name} link set lo up")).await;
    Host { namespace: name, address: address(number), joins: (number > 1).then(|| address(1)) }
}

/// Drops the packets between one of `count` nodes and its peers. Clients reach all of them.
pub async fn split(number: usize, count: usize) {
    black_holes("add", number, count).await;
}

/// Ends a [`split`].
pub async fn heal(number: usize, count: usize) {
    black_holes("delete", number, count).await;
}

async fn black_holes(verb: &str, number: usize, count: usize) {
    for peer in (1..=count).filter(|peer| *peer != number) {
        for (from, to) in [(number, peer), (peer, number)] {
            ip(&format!("-n node{from} route {verb} blackhole {}", address(to))).await;
        }
    }
}

async fn ip(arguments: &str) {
    let output = Command::new("ip").args(arguments.split(' ')).output().await;
    let output = output.expect("run ip, of the package iproute2");
    assert!(output.status.success(), "ip {arguments}: {}", String::from_utf8_lossy(&output.stderr));
}
