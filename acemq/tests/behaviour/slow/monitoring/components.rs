//! Whatever degrades health shows in `acemq.components` and fires an alert.

use std::{collections::BTreeMap, time::Duration};

use acemq::{
    Client, Consumer, HandlerError, Message, OutboxRelay, Queue, RetryPolicy, Topology,
    connection::ConnectionState,
    consume::{OnFailure, Router},
    health::HealthStatus,
    outbox::MemoryOutboxStore,
    pipeline::Pipeline,
    testing::MemoryBroker,
    topology::Overflow,
};
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    deploy::{deploy, promtool},
    scrape::Scraper,
};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// One scrape per minute, as promtool's input series.
#[derive(Default)]
struct Recording {
    minutes: usize,
    series: BTreeMap<String, String>,
}

impl Recording {
    async fn record(&mut self, metrics: &Scraper, minutes: usize) {
        for _ in 0..minutes {
            sleep(MINUTE).await;
            for it in metrics.scrape() {
                let labels = it.labels.iter().map(|(name, value)| format!(",{name}={value:?}"));
                let name = format!("{}{{job=\"shop\"{}}}", it.name, String::from_iter(labels));
                let values = self.series.entry(name).or_insert_with(|| " _".repeat(self.minutes));
                *values += &format!(" {:.3}", it.value);
            }
            self.minutes += 1;
        }
    }

    /// Checks which component alerts fire at the last scrape, by status and component name.
    fn assert_firing(&self, expected: &[(&str, &str)]) {
        let series = self.series.iter().map(|(name, it)| json!({ "series": name, "values": it }));
        let samples = expected.iter().map(|(status, name)| {
            let labels = format!("{{alertname=\"AcemqComponent{status}\",name={name:?}}}");
            json!({ "labels": labels, "value": 1 })
        });
        let test = json!({
            "rule_files": [deploy().join("prometheus/alerts.yml")],
            "tests": [{
                "interval": "1m",
                "input_series": Vec::from_iter(series),
                "promql_expr_test": [{
                    "expr": r#"count by (alertname, name) (ALERTS{alertstate="firing", kind!=""})"#,
                    "eval_time": format!("{}m", self.minutes - 1),
                    "exp_samples": Vec::from_iter(samples),
                }],
            }],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, test.to_string()).unwrap();
        promtool(&["test", "rules", file.path().to_str().unwrap()]);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "needs promtool"]
async fn unhealthy_components_fire_alerts_until_they_recover() {
    let metrics = Scraper::of_this_thread();
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    for queue in ["breaker", "deleted", "halted", "healthy", "retrying"] {
        mq.declare_queue(&Queue::new(queue).dead_letters()).await.unwrap();
    }
    let (outage, is_down) = watch::channel(true);
    let call = move || {
        let is_down = *is_down.borrow();
        async move { if is_down { Err("unavailable") } else { Ok(()) } }
    };
    mq.health_check("database", call.clone());
    let handler = move |_: Message<u32>| {
        let called = call();
        async { called.await.map_err(HandlerError::from) }
    };
    let breaker = mq.consumer("breaker").retry(RetryPolicy::fixed(100, SECOND));
    let ordered = |queue, policy| {
        mq.consumer(queue).assume_single_consumer().ordered_by_key().on_failure(policy)
    };
    let halted = ordered("halted", OnFailure::retry_in_place(1, SECOND));
    let halted = halted.start(handler.clone()).await.unwrap();
    let retrying = ordered("retrying", OnFailure::retry_forever(30 * SECOND));
    let _consumers = [
        retrying.start(handler.clone()).await.unwrap(),
        breaker.circuit_breaker(2, 30 * SECOND).start(handler.clone()).await.unwrap(),
        mq.consumer("deleted").start(handler.clone()).await.unwrap(),
        mq.consumer("healthy").start(handler).await.unwrap(),
    ];
    mq.delete_queue("deleted").await.unwrap();
    for queue in ["breaker", "halted", "retrying"] {
        mq.publisher::<u32>("", queue).send_all(&[1, 2, 3]).await.unwrap();
    }

    let mut recording = Recording::default();
    recording.record(&metrics, 7).await;
    recording.assert_firing(&[
        ("Degraded", "breaker"),
        ("Degraded", "halted"),
        ("Degraded", "retrying"),
        ("Down", "database"),
        ("Down", "deleted"),
    ]);
    for it in mq.health().await.components {
        let labels = [it.kind.as_str(), &it.name, it.status.as_str()];
        assert_eq!(metrics.value("components", &labels), 1.0, "{it}");
    }

    outage.send_replace(false);
    halted.close().await.unwrap();
    mq.declare_queue(&Queue::new("deleted").dead_letters()).await.unwrap();
    recording.record(&metrics, 4).await;
    assert_eq!(mq.health().await.status, HealthStatus::Up);
    recording.assert_firing(&[]);
}

#[tokio::test(start_paused = true)]
async fn component_gauge_neither_connects_nor_outlives_a_client() {
    let metrics = Scraper::of_this_thread();
    let broker = MemoryBroker::new();
    let lazy = acemq::connect_lazy(broker.url()).unwrap();
    let closed = acemq::connect(broker.url()).await.unwrap();
    let dropped = acemq::connect(broker.url()).await.unwrap();
    let counts =
        || ["up", "down"].map(|it| metrics.value("components", &["acemq (consuming)", it]));
    sleep(MINUTE + SECOND).await;
    assert_eq!(counts(), [2.0, 0.0]);
    assert_eq!(lazy.consuming().current(), ConnectionState::Idle);

    closed.close().await.unwrap();
    drop(dropped);
    sleep(SECOND).await;
    assert_eq!(counts(), [0.0, 0.0]);
}

#[tokio::test(start_paused = true)]
async fn component_gauge_counts_dropped_close_but_not_long_drain() {
    let metrics = Scraper::of_this_thread();
    let mq = acemq::connect(MemoryBroker::new().url()).drain_timeout(10 * MINUTE).await.unwrap();
    mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
    let close = async |mq: Client, _: Message<u32>| mq.close().await;
    let _consumer = mq.consumer("orders").with_state(mq.clone()).start(close).await.unwrap();
    let count = |status| metrics.value("components", &["acemq (consuming)", status]);
    let counts = || ["up", "degraded", "down"].map(count);
    sleep(MINUTE).await;
    mq.send_to_queue("orders", &1).await.unwrap();
    sleep(9 * MINUTE).await;
    assert_eq!(counts(), [0.0; 3]);
    sleep(2 * MINUTE).await;
    assert_eq!(counts(), [0.0, 0.0, 1.0]);

    mq.close().await.unwrap_err();
    sleep(SECOND).await;
    assert_eq!(counts(), [0.0; 3]);
}

// promise: HE-14
#[tokio::test(start_paused = true)]
#[ignore = "needs promtool"]
async fn every_loop_on_a_refusal_fires_alert_until_it_ends() {
    let metrics = Scraper::of_this_thread();
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    for queue in ["failing", "responding"] {
        mq.declare_queue(&Queue::new(queue).dead_letters()).await.unwrap();
    }
    let fail = async |_: Message<u32>| Err::<(), _>(HandlerError::from("unavailable"));
    let _consumer = mq.consumer("failing").start(fail).await.unwrap();
    let _responder =
        mq.consumer("responding").respond(async |_: Message<u32>| Ok(1)).await.unwrap();
    let steps =
        Pipeline::builder(&mq, "line").step("a", async |_: Message<u32>| anyhow::Ok(Some(1)));
    let line = steps.last("b", async |_: Message<u32>| anyhow::Ok(())).start().await.unwrap();
    let scheduler = mq.scheduler().await.unwrap();
    let outbox = MemoryOutboxStore::new();
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).name("shop").start();

    let delay_queue = "acemq.schedule.quorum.1m";
    let redeclare = async |limit| {
        let mut topology = Topology::new().bind("line.b", "line", "b");
        topology = topology.bind(delay_queue, "acemq.schedule", delay_queue);
        for name in ["failing.dlq", "full", "line.b", delay_queue] {
            mq.delete_queue(name).await.unwrap();
            let queue = Queue::new(name).classic().overflow(Overflow::RejectPublish);
            topology = topology.queue(queue.max_length(limit));
        }
        mq.declare(&topology).await.unwrap();
    };
    redeclare(0).await;
    // It waits for ten minutes in another delay queue first.
    scheduler.after(19 * MINUTE, "", "full", &1).await.unwrap();
    sleep(10 * MINUTE).await;
    mq.send_to_queue("failing", &1).await.unwrap();
    mq.send_to_queue("responding", &1).reply_to("full").await.unwrap();
    line.send(&1).await.unwrap();
    outbox.add(&mq.publisher::<u32>("", "full").record(&1).await.unwrap());

    let mut recording = Recording::default();
    recording.record(&metrics, 7).await;
    let stuck = ["acemq.schedule.due", "failing", "line.a", "responding", "shop"];
    recording.assert_firing(&stuck.map(|name| ("Degraded", name)));

    redeclare(10).await;
    recording.record(&metrics, 4).await;
    assert_eq!(mq.health().await.status, HealthStatus::Up);
    recording.assert_firing(&[]);
}

/// Starts three replicas whose calls fail for `outage`, each after `call`, and sends them orders.
async fn failing_replicas(
    mq: &Client,
    queue: &str,
    (call, outage): (Duration, Duration),
    orders: u32,
) -> Vec<Consumer> {
    let recovery = Instant::now() + outage;
    let charge = move |_: Message<u32>| async move {
        if Instant::now() < recovery {
            sleep(call).await;
            anyhow::bail!("unavailable");
        }
        Ok(())
    };
    let mut replicas = Vec::new();
    for _ in 0..3 {
        replicas.push(mq.subscribe(queue, Router::new().on("order", charge)).await.unwrap());
    }
    for order in 0..orders {
        mq.send_to_queue(queue, &order).message_type("order").await.unwrap();
    }
    replicas
}

// promise: HE-15
#[tokio::test(start_paused = true)]
#[ignore = "needs promtool"]
async fn bad_deploy_fires_alert_before_its_first_dead_letter() {
    let metrics = Scraper::of_this_thread();
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    let (fails, hangs, until_rollback) = (Duration::ZERO, 60 * MINUTE, 10 * MINUTE);
    let services = [
        failing_replicas(&mq, "failing", (fails, until_rollback), 30).await,
        failing_replicas(&mq, "hanging", (hangs, until_rollback), 30).await,
        failing_replicas(&mq, "poison", (fails, until_rollback), 1).await,
        failing_replicas(&mq, "outage", (fails, 30 * SECOND), 30).await,
    ];
    let mut recording = Recording::default();
    recording.record(&metrics, 6).await;
    recording.assert_firing(&[("Degraded", "failing")]);
    recording.record(&metrics, 3).await;
    recording.assert_firing(&[("Degraded", "failing"), ("Degraded", "hanging")]);
    recording.record(&metrics, 7).await;
    recording.assert_firing(&[]);
    let handled = services.iter().flatten().map(|replica| replica.counters().acknowledged);
    assert_eq!(handled.sum::<u64>(), 91);
}
