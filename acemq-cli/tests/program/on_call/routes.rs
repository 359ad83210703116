//! `acemq doctor` on queues whose dead letters or retries have no route.

use std::time::Duration;

use acemq::{
    Consumer, HandlerError, Message, Queue, RetryPolicy, consume::Router, management::Management,
    topology::Topology,
};
use serde_json::Value;
use testkit::{BrokerVersion, VirtualHost, eventually};

use super::{PATIENCE, Site, finding};
use crate::support::Run as _;

const HOUR: Duration = Duration::from_secs(3_600);

/// A virtual host in which the subscription `billing` retries each message once, through a delay queue.
async fn billing(version: BrokerVersion) -> (VirtualHost, Site, Consumer) {
    let host = VirtualHost::create(version).await;
    let site = Site::managed(&host, "billing").await;
    let consumer = subscribe(&site).await;
    (host, site, consumer)
}

async fn subscribe(site: &Site) -> Consumer {
    let charge = async |order: Message<u32>| match order.attempt() {
        1 => Err(HandlerError::from("the bank is unavailable")),
        _ => Ok(()),
    };
    let second = Duration::from_secs(1);
    let policy = RetryPolicy::fixed(2, second).wait_in_broker_from(second);
    let subscription = site.mq.subscribe("billing", Router::new().on("billing", charge));
    subscription.retry(policy).await.expect("a subscription")
}

fn routes(site: &Site, line: &str) -> Vec<Value> {
    let mut findings = site.command(&format!("{line} --json")).ended().objects();
    findings.retain(|it| it["check"] == "routes");
    findings
}

/// Waits for the problem, and returns its message and advice.
async fn problem(site: &Site) -> String {
    let is_reported = async || routes(site, "doctor").iter().any(|it| it["status"] == "problem");
    eventually("doctor reports the route", PATIENCE, is_reported).await;
    let findings = site.json(1, "doctor billing");
    let found = finding(&findings, "routes", "problem");
    assert_eq!(found["subject"], "billing");
    format!("{}: {}", found["message"], found["advice"])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_expired_dead_letter_queue_is_a_problem() {
    let (host, site, _consumer) = billing(BrokerVersion::V4).await;
    host.ctl(&["set_policy", "provider", ".*", r#"{"expires": 2000}"#]).await;
    let management = Management::at(&site.management).build().unwrap();
    eventually("only the consumed queue is left", PATIENCE, async || {
        let queues = management.queues().await.unwrap();
        matches!(&*queues, [queue] if queue.effective_policy.contains_key("expires"))
    })
    .await;

    let said = problem(&site).await;
    assert!(said.contains("billing.dlq does not exist") && said.contains("expires"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_deleted_dead_letter_exchange_is_a_problem_until_restart() {
    let (_host, site, _consumer) = billing(BrokerVersion::V4).await;
    site.mq.delete_exchange("acemq.dlx").await.unwrap();
    let said = problem(&site).await;
    assert!(said.contains("acemq.dlx does not exist"), "{said}");

    site.mq.declare_queue(&Queue::new("shipping").dead_letters()).await.unwrap();
    let said = problem(&site).await;
    assert!(said.contains("billing.dlq is not bound to acemq.dlx"), "{said}");
    assert!(routes(&site, "doctor shipping").is_empty());

    let _restarted = subscribe(&site).await;
    assert!(routes(&site, "doctor").is_empty());
}

async fn deleted_retry_exchange_is_reported_until_restart(version: BrokerVersion) {
    let (_host, site, _consumer) = billing(version).await;
    site.mq.delete_exchange("acemq.retry").await.expect("deleted");
    finding(&site.json(0, "doctor"), "routes", "warning");

    site.mq.send_to_queue("billing", &1).await.expect("sent");
    // An expired retry is neither ready nor unacknowledged.
    let management = Management::at(&site.management).build().expect("a client");
    problem(&site).await;
    eventually("the retry is due", PATIENCE, async || {
        let queue = management
            .queue("billing.retry.quorum.1s")
            .await
            .expect("an answer")
            .expect("the queue");
        queue.messages_ready == Some(0)
    })
    .await;
    let said = problem(&site).await;
    assert!(said.contains("1 message") && said.contains("acemq.retry does not exist"), "{said}");

    // Another service declares the exchange, but not this queue's binding.
    let shipping = Queue::new("shipping").retries(RetryPolicy::fixed(2, HOUR));
    site.mq.declare_queue(&shipping).await.expect("the queues");
    let said = problem(&site).await;
    assert!(said.contains("billing is not bound to acemq.retry"), "{said}");

    let _restarted = subscribe(&site).await;
    assert!(routes(&site, "doctor").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_deleted_retry_exchange_is_reported_on_rabbitmq_3() {
    deleted_retry_exchange_is_reported_until_restart(BrokerVersion::V3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_deleted_retry_exchange_is_reported_on_rabbitmq_4() {
    deleted_retry_exchange_is_reported_until_restart(BrokerVersion::V4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_deleted_schedule_exchange_is_a_problem() {
    let (_host, site, _consumer) = billing(BrokerVersion::V4).await;
    let scheduler = site.mq.scheduler().await.unwrap();
    scheduler.after(2 * HOUR, "", "billing", &1).await.unwrap();
    site.mq.delete_exchange("acemq.schedule").await.unwrap();
    eventually("doctor reports the route", PATIENCE, async || {
        let is_due = |it: &Value| it["subject"] == "acemq.schedule.due";
        routes(&site, "doctor").iter().any(|it| is_due(it) && it["status"] == "problem")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_queues_without_such_routes_are_not_reported() {
    let (_host, site, _consumer) = billing(BrokerVersion::V4).await;
    let accept = async |_: Message<u32>| Ok::<_, HandlerError>(());
    let ledger = site.mq.subscribe("ledger", Router::new().on("ledger", accept));
    let _partitions = ledger.partitions(2).await.unwrap();
    let dead_letters = |queue: Queue, exchange: &str, key: &str| {
        let queue = queue.argument("x-dead-letter-exchange", exchange);
        queue.argument("x-dead-letter-routing-key", key)
    };
    let retried = |name| Queue::new(name).retries(RetryPolicy::fixed(2, HOUR));
    let topology = Topology::from(Queue::new("plain"))
        // Those of another library, whose exchanges are missing.
        .queue(dead_letters(Queue::new("spring"), "DLX", "spring.dlq"))
        .queue(dead_letters(Queue::new("spring.retry.1h").message_ttl(HOUR), "retry", "spring"))
        // Its dead letters are collected in another queue.
        .queue(dead_letters(Queue::new("audit"), "acemq.dlx", "audit.dlq"))
        .queue(Queue::new("all.failures"))
        .bind("all.failures", "acemq.dlx", "audit.dlq")
        .queue(retried("recreated"))
        .queue(retried("removed"));
    site.mq.declare(&topology.lenient()).await.unwrap();
    for queue in ["recreated", "removed"] {
        site.mq.delete_queue(queue).await.unwrap();
    }
    site.mq.declare_queue(&Queue::new("recreated")).await.unwrap();
    let management = Management::at(&site.management).build().unwrap();
    for queue in ["spring.retry.1h", "removed.retry.quorum.1h"] {
        site.mq.send_to_queue(queue, &1).await.unwrap();
        eventually("the message is counted", PATIENCE, async || {
            management.queue(queue).await.unwrap().unwrap().messages_ready == Some(1)
        })
        .await;
    }

    let findings = site.json(0, "doctor");
    assert!(findings.iter().all(|it| it["check"] != "routes"), "{findings:#?}");
}
