//! What `doctor`, the health report and a dead letter's reason tell an operator.

use std::time::Duration;

use acemq::{HandlerError, Message, Queue, RetryPolicy, consume::Router};
use serde_json::{Value, json};
use testkit::{BrokerVersion, PostgresDatabase, VirtualHost, eventually, is_rabbitmq_4_3};

use super::{PATIENCE, Site, column};
use crate::{
    checkout::{Checkout, has_failed, is_halted},
    support::Run as _,
};

fn router() -> Router {
    Router::new().on("order.placed", async |_: Message<u32>| Ok::<_, HandlerError>(()))
}

/// Doctor's findings of one check, once the statistics have every queue's policy.
async fn settled(site: &Site, check: &str) -> Vec<Value> {
    let doctor = || site.command("doctor --json").ended();
    let is_settled = async || !doctor().text().contains("not reported");
    eventually("every policy is reported", PATIENCE, is_settled).await;
    let mut findings = doctor().objects();
    findings.retain(|it| it["check"] == check);
    findings
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_reports_idle_queue_with_delivery_limit_and_no_dead_letter_exchange() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let site = Site::managed(&host, "bare").await;
    host.ctl(&["set_policy", "dlx", "^routed$", r#"{"dead-letter-exchange":"amq.fanout"}"#]).await;
    for queue in [
        Queue::new("bare"),
        Queue::new("limited").argument("x-delivery-limit", 3),
        Queue::new("unlimited").argument("x-delivery-limit", -1),
        Queue::new("routed"),
        Queue::new("classic").classic(),
    ] {
        site.mq.declare_queue(&queue).await.unwrap();
    }
    let _billing = site.mq.subscribe("billing", router()).await.unwrap();
    let _ledger = site.mq.subscribe("ledger", router()).partitions(2).await.unwrap();
    let _scheduler = site.mq.scheduler().await.unwrap();

    let findings = settled(&site, "delivery limit").await;
    assert_eq!(column(&findings, "subject"), json!(["bare", "limited"]), "{findings:#?}");
    assert_eq!(column(&findings, "status"), json!(["warning", "warning"]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_accepts_scheduler_where_quorum_is_the_default_type() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    host.node()
        .ctl(&["update_vhost_metadata", host.name(), "--default-queue-type", "quorum"])
        .await;
    let site = Site::managed(&host, "billing").await;
    let _scheduler = site.mq.scheduler().await.unwrap();
    assert_eq!(settled(&site, "delivery limit").await, [Value::Null; 0]);
    assert_eq!(column(&settled(&site, "policies").await, "status"), json!(["ok"]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_prints_the_replay_that_an_ordered_queue_accepts() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let site = Site::managed(&host, "billing").await;
    site.mq.declare_queue(&Queue::new("billing").ordered()).await.unwrap();
    site.mq.send_to_queue("billing.dlq", &1).await.unwrap();
    let finding = settled(&site, "dead letters").await[0].to_string();
    assert!(finding.contains("acemq dlq replay --allow-reorder"), "{finding}");
    assert!(finding.contains("after later messages with the same key"), "{finding}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_reports_delayed_retry_policy_on_a_delay_queue() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let site = Site::managed(&host, "billing").await;
    // Earlier versions refuse the policy.
    let has_delayed_retry = is_rabbitmq_4_3(&site.url).await;
    for (queue, kind) in [("billing", "all"), ("ledger", "disabled")] {
        if has_delayed_retry {
            let policy = json!({ "delayed-retry-type": kind, "delayed-retry-min": 60_000 });
            host.ctl(&["set_policy", queue, &format!("^{queue}"), &policy.to_string()]).await;
        }
        let retries = RetryPolicy::fixed(2, Duration::from_hours(1));
        site.mq.declare_queue(&Queue::new(queue).dead_letters().retries(retries)).await.unwrap();
    }
    let findings = settled(&site, "policies").await;
    let (subject, said) = match has_delayed_retry {
        true => (json!("billing.retry.quorum.1h"), "delayed-retry-type=all"),
        false => (Value::Null, "no harmful settings"),
    };
    assert_eq!(column(&findings, "subject"), json!([subject]), "{findings:#?}");
    assert!(findings[0]["message"].to_string().contains(said), "{findings:#?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn doctor_gives_the_advice_for_a_saga_once() {
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("quota", has_failed(1)).await;
    checkout.start_retrying("down").await;
    checkout.start("refused", is_halted).await;
    let site = Site::undeclared(testkit::amqp4_url(), String::new()).await;
    let text = Site { database: database.url.clone(), ..site }.ends(1, "doctor").text();
    for part in ["retrying `ship`", "retrying `points`", "workers retry for", "list --retrying"] {
        assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn health_advises_a_type_for_a_message_that_is_named_after_its_queue() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let site = Site::managed(&host, "billing").await;
    let _billing = site.mq.subscribe("billing", router()).await.unwrap();
    site.ends(0, "publish --queue billing 1");
    let report = async || format!("{:?}", site.mq.health().await);
    eventually("it is reported", PATIENCE, async || report().await.contains("no decoder")).await;
    let report = report().await;
    assert!(report.contains("set `type`") && !report.contains(".ignore"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn reason_from_postgres_has_no_line_of_its_source_code() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let (site, database) =
        (Site::managed(&host, "billing").await, PostgresDatabase::create().await);
    let pool = sqlx::PgPool::connect(database.url()).await.unwrap();
    let bill = async |pool: sqlx::PgPool, _: Message<u32>| {
        sqlx::query("DO $$ BEGIN RAISE 'no price at line 7'; END $$").execute(&pool).await?;
        Ok::<_, HandlerError>(())
    };
    let billing = site.mq.subscribe("billing", Router::with_state(pool).on("bill", bill));
    let _billing = billing.retry(RetryPolicy::fixed(1, Duration::from_millis(1))).await.unwrap();
    site.ends(0, "publish --queue billing --type bill 1");
    site.holds(&site.dlq, 1).await;
    let letters = site.json(0, "dlq list billing");
    let reason = letters[0]["reason"].as_str().unwrap();
    assert!(reason.ends_with(": no price at line 7"), "{reason}");
}
