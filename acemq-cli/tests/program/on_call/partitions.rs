//! What `doctor` says about partitions, dead consumers and the ordered queues of a cluster.

use acemq::{Consumer, HandlerError, Message, Queue, consume::Router};
use serde_json::json;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, VirtualHost, eventually, is_rabbitmq_4_3};

use super::{PATIENCE, Site, finding, ordering::reported, soak::policies};
use crate::support::Run as _;

const UPGRADING: &str = include_str!("../../../../docs/upgrading/0.1.md");
const STATISTICS: &str = "collect_statistics_interval = 500";

/// The active consumer ends while one of a higher priority waits, and then that one ends too.
const OUTRANKED: &str = "
def consume(priority):
    channel = pika.BlockingConnection(pika.URLParameters(sys.argv[1])).channel()
    channel.basic_qos(prefetch_count=20)
    arguments = {'x-priority': priority, 'x-acemq-ordered': True}
    channel.basic_consume('ledger', lambda *delivery: None, arguments=arguments)
    return channel
consumers = [consume(1), consume(2)]
for consumer in consumers:
    # As in a killed process, no cancel precedes the close.
    consumer._consumer_infos.clear()
    consumer._impl._consumers.clear()
    consumer.connection.close()
";

fn router() -> Router {
    Router::new().on("ledger", async |_: Message<u32>| Ok::<_, HandlerError>(()))
}

/// Starts a consumer of three messages. On RabbitMQ 4.3, a dead one gets them instead.
async fn start_behind_dead_consumer(site: &Site) -> Consumer {
    let subscribe = || site.mq.subscribe("ledger", router()).ordered();
    subscribe().await.expect("the queue").close().await.expect("closed");
    for number in 0..3 {
        site.mq.send_to_queue("ledger", &number).ordering_key("a").await.expect("sent");
    }
    site.pika(&testkit::python(), OUTRANKED);
    subscribe().await.expect("a consumer")
}

async fn until_handled(consumer: &Consumer) {
    eventually("all are handled", PATIENCE, async || consumer.counters().acknowledged == 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_calls_marker_unused_only_without_its_partitions() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mut site = Site::new(host.url(), "orders".to_owned()).await;
    site.management = host.management_url();
    site.mq.partitions("ledger", 1).await.unwrap();
    site.mq.declare_queue(&Queue::new("left.partitions")).await.unwrap();
    let findings = site.command("doctor --json").ended().objects();
    assert_eq!(
        finding(&findings, "consumers", "warning")["message"],
        "empty queues without a consumer: ledger.p0, left.partitions, orders"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn upgrade_command_removes_only_dead_consumers() {
    let (broker, site) = policies::start(BrokerVersion::V4, "").await;
    let consumer = start_behind_dead_consumer(&site).await;
    broker.ctl_as_documented(UPGRADING, "eval").await;
    until_handled(&consumer).await;
    assert_eq!(consumer.counters().losses, 0);
}

mod soak {
    use std::future::pending;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "soak; needs RabbitMQ"]
    async fn doctor_reports_dead_consumer_and_its_command_frees_the_queue() {
        let (broker, site) = policies::start(BrokerVersion::V4, STATISTICS).await;
        let consumer = start_behind_dead_consumer(&site).await;
        if is_rabbitmq_4_3(&site.url).await {
            let fails = async || site.command("doctor ledger").ended().code == Some(1);
            eventually("a minute has passed", 3 * PATIENCE, fails).await;
            let problem = ["problem ledger: no live consumer"];
            reported(&site, "ledger", &problem).await;
            // The broker's statistics drop the dead consumer after a while.
            broker
                .ctl(&["eval", "rabbit_core_metrics_gc ! start_gc, rabbit_mgmt_gc ! start_gc."])
                .await;
            let found = reported(&site, "ledger", &problem).await;
            assert_eq!(consumer.counters().acknowledged, 0);
            broker.ctl_as_documented(found[0]["commands"][0].as_str().unwrap(), "eval").await;
        }
        until_handled(&consumer).await;
        reported(&site, "ledger", &["ok"]).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "soak; needs RabbitMQ"]
    async fn printed_policy_keeps_existing_one_and_frees_queue_of_lost_node() {
        let options = BrokerOptions {
            version: BrokerVersion::V4,
            plugins: vec!["rabbitmq_management"],
            config: STATISTICS.to_owned(),
            ..BrokerOptions::default()
        };
        let mut nodes = OwnBroker::start_cluster(options, 3).await;
        let mut site = Site::new(nodes[0].url(), "orders".to_owned()).await;
        site.management = nodes[0].management_url();
        // With this tag, doctor may not list the nodes.
        nodes[0].ctl(&["set_user_tags", "guest", "management"]).await;
        let policy = json!({ "max-length": 99, "overflow": "reject-publish" }).to_string();
        nodes[0].ctl(&["set_policy", "bounded", "^ledger$", &policy]).await;

        let _fresh = site.mq.subscribe("fresh", router()).ordered().await.unwrap();
        reported(&site, "fresh", &["ok"]).await;

        // As 0.1 declared it, without a timeout for a lost node.
        let ledger = Queue::new("ledger").quorum_dead_letters().single_active_consumer();
        site.mq.declare_queue(&ledger.argument("x-delivery-limit", i32::MAX)).await.unwrap();
        let doomed = acemq::connect(nodes[2].url()).await.unwrap();
        let hang =
            Router::new().on("ledger", |_: Message<u32>| pending::<Result<(), HandlerError>>());
        let active = doomed.subscribe("ledger", hang).ordered().await.unwrap();
        let standby = site.mq.subscribe("ledger", router()).ordered().await.unwrap();
        if is_rabbitmq_4_3(&site.url).await {
            let found = reported(&site, "ledger", &["warning ledger: if its consumer's"]).await;
            let command = found[0]["commands"][0].as_str().unwrap();
            assert!(command.contains(r#""max-length":99"#), "{command}");
            nodes[0].ctl_as_documented(command, "set_policy").await;
        }
        reported(&site, "ledger", &["ok"]).await;

        for number in 0..3 {
            site.mq.send_to_queue("ledger", &number).ordering_key("a").await.unwrap();
        }
        eventually("one runs", PATIENCE, async || active.counters().in_flight == 1).await;
        nodes[2].kill();
        // Without the policy, the broker waits for longer than this does.
        until_handled(&standby).await;
    }
}
