//! What `doctor` and `dlq list` report about policies, old delay queues and held dead letters.

use std::{future::pending, time::Duration};

use acemq::{HandlerError, Message, Queue, RetryPolicy};
use serde_json::{Value, json};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, eventually};

use super::{PATIENCE, Site, finding, ordering, pipelines};
use crate::support::Run as _;

pub(in crate::on_call) async fn start(version: BrokerVersion, config: &str) -> (OwnBroker, Site) {
    let (plugins, config) = (vec!["rabbitmq_management"], config.to_owned());
    let options = BrokerOptions { version, plugins, config, ..BrokerOptions::default() };
    let broker = OwnBroker::start_with(options).await;
    let mut site = Site::new(broker.url(), "orders".to_owned()).await;
    site.management = broker.management_url();
    (broker, site)
}

fn findings_of(site: &Site, check: &str) -> Vec<Value> {
    let mut findings = site.command("doctor --json").ended().objects();
    findings.retain(|it| it["check"] == check);
    findings
}

fn with_retries(name: &str) -> Queue {
    let policy = RetryPolicy::fixed(2, Duration::from_secs(3600));
    Queue::new(name).dead_letters().retries(policy)
}

// promise: BX-12
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_reports_policies_delay_queues_and_held_dlq() {
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let config = "collect_statistics_interval = 500";
        let (broker, site) = start(version, config).await;
        declare_under_policies(&broker, &site).await;
        assert_only_harmful_settings_reported(&site, version).await;
        assert_old_delay_queue_reported_until_empty(&site).await;
        assert_held_dead_letters_counted(&site).await;
        ordering::assert_printed_policy_lifts_delivery_limit(&site, &broker, version).await;
        ordering::assert_wrong_ordered_setups_reported(&site).await;
        pipelines::assert_printed_command_moves_stranded_runs(&site).await;
    }
}

// promise: BX-12
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_without_statistics_counts_dead_letters() {
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let config = "management_agent.disable_metrics_collector = true";
        let (_broker, site) = start(version, config).await;
        // Doctor must not inspect these over AMQP, which would keep them from expiring.
        let expiring = |queue: Queue| queue.classic().argument("x-expires", 3_600_000);
        site.with_dlq(expiring).await;
        site.mq.declare_queue(&expiring(Queue::new("temporary"))).await.unwrap();
        let findings = site.json(1, "doctor");
        assert_eq!(finding(&findings, "dead letters", "problem")["count"], 2);
        finding(&findings, "consumers", "unknown");
        finding(&findings, "policies", "unknown");
        assert_held_dead_letters_counted(&site).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_without_statistics_reports_stopped_member() {
    let options = BrokerOptions {
        version: BrokerVersion::V4,
        plugins: vec!["rabbitmq_management"],
        config: "management_agent.disable_metrics_collector = true".to_owned(),
        ..BrokerOptions::default()
    };
    let mut nodes = OwnBroker::start_cluster(options, 2).await;
    // RabbitMQ has one list of running members and one of running nodes, and reports whichever
    // sorts first. A node is named after its folder.
    nodes.sort_by(|one, other| one.folder().cmp(other.folder()));
    let mut site = Site::new(nodes[0].url(), "orders".to_owned()).await;
    site.management = nodes[0].management_url();
    eventually("every node can take a member", PATIENCE, async || {
        nodes[0].ctl(&["eval", "length(rabbit_nodes:list_serving())."]).await.trim() == "2"
    })
    .await;
    site.mq.declare_queue(&Queue::new("audit")).await.unwrap();
    eventually("every member runs", PATIENCE, async || findings_of(&site, "members").is_empty())
        .await;

    nodes[1].ctl(&["eval", "ra:stop_server(quorum_queues, {'%2F_audit', node()})."]).await;
    eventually("the member is reported", PATIENCE, async || {
        let findings = findings_of(&site, "members");
        findings.iter().any(|finding| finding["message"].as_str().unwrap().ends_with(": audit"))
    })
    .await;
}

async fn declare_under_policies(broker: &OwnBroker, site: &Site) {
    for (command, pattern, definition) in [
        ("set_policy", "^head|schedule.quorum.1h", json!({ "overflow": "drop-head" })),
        ("set_policy", "^ttl|due$", json!({ "message-ttl": 5000 })),
        ("set_policy", "^safe.retry", json!({ "message-ttl": 3_600_000 })),
        ("set_operator_policy", "^expires", json!({ "expires": 3_600_000 })),
        ("set_operator_policy", "^length", json!({ "max-length": 9 })),
        ("set_operator_policy", "^limited", json!({ "delivery-limit": 7 })),
    ] {
        broker.ctl(&[command, &pattern[1..], pattern, &definition.to_string()]).await;
    }
    let others = [
        Queue::new("bytes.dlq").classic().argument("x-max-length-bytes", 99),
        Queue::new("default.dlq"),
        Queue::new("limited.parked").argument("x-delivery-limit", i32::MAX),
        Queue::new("replicated").quorum_dead_letters(),
    ];
    for queue in
        ["head", "ttl", "safe", "expires", "length"].map(with_retries).iter().chain(&others)
    {
        site.mq.declare_queue(queue).await.expect("the queues");
    }
    let scheduler = site.mq.scheduler().await.expect("a scheduler");
    scheduler.close().await.expect("closed");
}

async fn assert_only_harmful_settings_reported(site: &Site, version: BrokerVersion) {
    eventually("all policies are reported", PATIENCE, async || {
        findings_of(site, "policies").iter().all(|it| it["status"] != "unknown")
    })
    .await;
    let mut expected = vec![
        ("problem", "acemq.schedule.due: message-ttl=5000 expires"),
        ("problem", "acemq.schedule.quorum.1h: overflow"),
        ("warning", "bytes.dlq: max-length-bytes=99 drops"),
        ("warning", "default.dlq: delivery-limit=20"),
        ("problem", "expires.dlq: expires=3600000"),
        ("problem", "expires.parked: expires=3600000"),
        ("problem", "expires.retry.quorum.1h: expires=3600000"),
        ("problem", "head.retry.quorum.1h: overflow"),
        ("problem", "length.dlq: max-length=9 drops"),
        ("problem", "length.parked: max-length=9 drops"),
        ("warning", "length.retry.quorum.1h: max-length=9 rejects"),
        ("warning", "limited.parked: delivery-limit=7"),
        ("problem", "ttl.dlq: message-ttl=5000 expires"),
        ("problem", "ttl.parked: message-ttl=5000 expires"),
        ("problem", "ttl.retry.quorum.1h: message-ttl=5000 shortens"),
    ];
    expected.retain(|(_, text)| version == BrokerVersion::V4 || !text.starts_with("default"));
    let found = findings_of(site, "policies");
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (it, (status, text)) in found.iter().zip(expected) {
        let message = it["message"].as_str().expect("a message");
        assert!(
            it["status"] == status && message.starts_with(text),
            "{it} is not {status}: {text}"
        );
    }
    assert!(site.ends(1, "doctor length").text().contains("change operator policy \"length\""));
    finding(&site.json(1, "doctor head"), "policies", "problem");
    finding(&site.json(0, "doctor safe"), "policies", "ok");
}

async fn assert_old_delay_queue_reported_until_empty(site: &Site) {
    for (name, target) in [("safe.retry.2h", "safe"), ("acemq.schedule.2h", "acemq.schedule.due")] {
        let old = Queue::new(name)
            .classic()
            .argument("x-message-ttl", 7_200_000)
            .argument("x-dead-letter-exchange", "acemq.retry")
            .argument("x-dead-letter-routing-key", target);
        site.mq.declare_queue(&old).await.expect("the queue");
        site.mq.send_to_queue(name, "waits").await.expect("sent");
        assert_eq!(findings_of(site, "retries")[0]["subject"], target);
        site.mq.purge_queue(name).await.expect("purged");
        assert_eq!(json!(findings_of(site, "retries")), json!([]));
    }
}

async fn assert_held_dead_letters_counted(site: &Site) {
    for form in [Queue::classic, |quorum| quorum] {
        site.with_dlq(form).await;
        site.fails(0, "dlq list orders.parked --no-management", "count is unknown");
        assert_eq!(site.ends(0, "dlq list orders.parked").stderr, "no dead letters to list\n");
        let other = acemq::connect(&*site.url).await.expect("a connection");
        let hold = |_: Message<u32>| pending::<Result<(), HandlerError>>();
        let _reader =
            other.consumer(&*site.dlq).declare(false).start(hold).await.expect("a reader");
        site.holds(&site.dlq, 0).await;
        eventually("they are counted", PATIENCE, async || {
            findings_of(site, "dead letters")[0]["count"] == 2
        })
        .await;
        assert_eq!(
            finding(&site.json(1, "doctor orders"), "dead letters", "problem")["message"],
            "orders.dlq holds 2 messages (2 unacknowledged by another reader)"
        );
        finding(&site.json(0, "doctor orders --no-management"), "dead letters", "unknown");
        for line in ["dlq list", "dlq list orders", "dlq list orders --json"] {
            site.fails(1, line, "another reader holds 2 messages");
        }
        site.fails(1, "dlq list orders --no-management", "another reader is consuming");
    }
}
