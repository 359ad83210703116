//! Nodes that the tests of a run share.

use std::{env, net::TcpStream, time::Duration};

use testkit::{BrokerOptions, BrokerVersion, Node, VirtualHost, eventually};
use url::Url;

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn virtual_hosts_share_a_node_but_not_policies() {
    let one = VirtualHost::create(BrokerVersion::V4).await;
    let other = VirtualHost::create(BrokerVersion::V4).await;
    assert_eq!(one.node().url(), other.node().url());

    one.ctl(&["set_policy", "short", ".*", r#"{"max-length":5}"#]).await;
    assert!(one.ctl(&["list_policies"]).await.contains("short"));
    assert!(!other.ctl(&["list_policies"]).await.contains("short"));
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn shared_node_is_removed_when_its_run_ends() {
    const CHILD: &str = "ACEMQ_TEST_SHARED_CHILD";
    if env::var_os(CHILD).is_some() {
        let node = Node::shared(BrokerOptions::default()).await;
        return println!("\nnode {} {}", node.url(), node.folder().display());
    }
    // Without nextest's run ID, the child process is a run by itself.
    let child =
        testkit::rerun_this_test().env(CHILD, "1").env_remove("NEXTEST_RUN_ID").output().unwrap();
    let (output, errors) =
        (String::from_utf8_lossy(&child.stdout), String::from_utf8_lossy(&child.stderr));
    assert!(child.status.success(), "{output}{errors}");
    let node = output.lines().find_map(|line| line.strip_prefix("node ")).unwrap();
    let (url, folder) = node.split_once(' ').unwrap();
    let port = Url::parse(url).unwrap().port().unwrap();
    eventually("the node is removed", Duration::from_secs(30), async || {
        !std::fs::exists(folder).unwrap() && TcpStream::connect(("127.0.0.1", port)).is_err()
    })
    .await;
}
