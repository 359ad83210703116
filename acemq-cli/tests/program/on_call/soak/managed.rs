//! Private brokers with the management API. They are slow to start, so each runs several checks.

use std::time::Duration;

use acemq::{Queue, RetryPolicy, management::Management};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker};

use super::{PATIENCE, Site, column, finding, incident};
use crate::support::{Run as _, closed_port};

// promise: BX-12
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and Python"]
async fn doctor_advice_fixes_stuck_messages_on_rabbitmq_3() {
    on(BrokerVersion::V3, |queue| queue).await;
}

// promise: BX-12
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and Python"]
async fn doctor_advice_fixes_stuck_messages_on_rabbitmq_4() {
    on(BrokerVersion::V4, |queue| queue.argument("x-delivery-limit", -1)).await;
}

/// `unlimited` removes a quorum queue's delivery limit.
async fn on(version: BrokerVersion, unlimited: fn(Queue) -> Queue) {
    let python = testkit::python();
    let options = BrokerOptions {
        version,
        plugins: vec!["rabbitmq_management"],
        config: "collect_statistics_interval = 500".to_owned(),
        ..BrokerOptions::default()
    };
    let broker = OwnBroker::start_with(options).await;
    let mut site = Site::new(broker.url(), "orders".to_owned()).await;
    site.management = broker.management_url();
    let management = Management::at(&site.management).build().expect("an interface");
    testkit::eventually("the node has told of itself", PATIENCE, async || {
        management.nodes().await.is_ok_and(|nodes| nodes[0].memory_alarm.is_some())
    })
    .await;
    incident::assert_documented_resolution(&mut site, &python).await;
    assert_delivery_limit_guards_reading(&site, &broker, unlimited).await;
    assert_classic_delay_queue_warning(&site).await;
    assert_foreign_management_api_is_not_trusted(&site).await;
    assert_missing_permissions_reported(&mut site, &broker).await;
    assert_alarm_reported(&site, &broker).await;
}

async fn assert_delivery_limit_guards_reading(
    site: &Site,
    broker: &OwnBroker,
    unlimited: fn(Queue) -> Queue,
) {
    site.with_dlq(unlimited).await;
    let list = || site.command("dlq list orders --json").ended();
    testkit::eventually("it is read", PATIENCE, async || list().objects().len() == 2).await;
    // More often than the default limit allows.
    for _ in 0..22 {
        site.mq.peek(&*site.dlq).messages().await.expect("a look");
        site.holds(&site.dlq, 2).await;
    }
    broker.ctl(&["set_policy", "limit", "dlq$", r#"{"delivery-limit": 5}"#]).await;
    testkit::eventually("it is left alone", PATIENCE, async || list().code == Some(2)).await;
    site.with_dlq(Queue::classic).await;
}

async fn assert_classic_delay_queue_warning(site: &Site) {
    let policy = || RetryPolicy::fixed(3, Duration::from_secs(60));
    for queue in [
        Queue::new("exposed").retries(policy().wait_in_classic_queues()),
        Queue::new("safe").retries(policy()),
        Queue::new("classic").classic().retries(policy().wait_in_classic_queues()),
    ] {
        site.mq.declare_queue(&queue).await.expect("the queues");
    }
    for (code, line, queues) in [
        (1, "doctor", &["exposed"][..]),
        (0, "doctor exposed", &["exposed"]),
        (0, "doctor safe", &[]),
    ] {
        let mut findings = site.json(code, line);
        findings.retain(|it| it["check"] == "retries");
        assert_eq!(column(&findings, "subject"), serde_json::json!(queues), "{line}");
    }
    assert!(site.ends(0, "doctor exposed").text().contains("remove `wait_in_classic_queues()`"));
}

async fn assert_foreign_management_api_is_not_trusted(site: &Site) {
    super::on_every_site(async |other| {
        other.management.clone_from(&site.management);
        other.with_dlq(|queue| queue.delivery_limit(1)).await;
        site.mq.declare_queue(&Queue::new(&*other.dlq).classic()).await.expect("its namesake");
        other.fails(2, "dlq list QUEUE", "delivery limit");
        site.mq.delete_queue(&other.dlq).await.expect("its namesake deleted");
    })
    .await;
}

async fn assert_missing_permissions_reported(site: &mut Site, broker: &OwnBroker) {
    let (closed, _reserved) = closed_port();
    for (code, url) in
        [(2, format!("{}/other", site.management)), (3, format!("http://127.0.0.1:{closed}"))]
    {
        let findings = site.json(code, &format!("doctor orders --management {url}"));
        finding(&findings, "management", "problem");
        finding(&findings, "dead letters", "problem");
    }
    site.mq.send_to_queue(&site.parked, "unreadable").await.expect("sent");
    site.url = broker.url().replace("guest:guest", "reader:secret");
    finding(&site.json(4, "doctor"), "broker", "problem");
    broker.ctl(&["add_user", "reader", "secret"]).await;
    broker.ctl(&["set_permissions", "reader", "^$", "^$", "dlq$"]).await;
    finding(&site.json(1, "doctor"), "permissions", "warning");
    let mut all = site.json(0, "dlq list");
    all.retain(|summary| summary["messages"] != 0);
    assert!(all[0]["read"] == 2 && all[1]["not_read"].is_string(), "{all:?}");
    for line in ["replay orders", "show orders.parked", "discard orders.parked --yes"] {
        site.fails(4, &format!("dlq {line}"), "ACCESS_REFUSED");
    }
    site.holds(&site.dlq, 2).await;
    site.with_dlq(|queue| queue.classic().auto_delete()).await;
    site.fails(2, "dlq show orders.dlq", "auto-delete");
    site.with_dlq(Queue::classic).await;
    site.url = broker.url();
}

async fn assert_alarm_reported(site: &Site, broker: &OwnBroker) {
    broker.ctl(&["set_vm_memory_high_watermark", "absolute", "1MB"]).await;
    for (line, said) in
        [("doctor", " is low on memory"), ("doctor orders --no-management", ": low on memory")]
    {
        testkit::eventually(said, PATIENCE, async || {
            site.ends(1, &format!("{line} --json")).text().contains(said)
        })
        .await;
    }
    // Discarding works during an alarm, because it is a way to clear one.
    assert_eq!(site.json(0, "dlq discard orders --yes")[0]["discarded"], 2);
}
