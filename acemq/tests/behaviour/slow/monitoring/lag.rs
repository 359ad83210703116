//! The age of handled messages, the pending ones, and the alerts for a stall.

use std::time::Duration;

use acemq::{
    Client, HandlerError, Message, RetryPolicy,
    consume::{RateLimit, Router},
    testing::MemoryBroker,
};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, eventually};
use tokio::time::sleep;

use super::{deploy::assert_alerts, scrape::Scraper};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);

/// The payload is the number of seconds for which it snoozes, from when it was sent.
async fn snooze_once(message: Message<u64>) -> Result<(), HandlerError> {
    match Duration::from_secs(*message.payload()).checked_sub(message.age() + SECOND) {
        Some(_) => Err(acemq::snooze(Duration::from_secs(*message.payload())).into()),
        None => Ok(()),
    }
}

async fn send(mq: &Client, queue: &str, seconds: u64, count: usize) {
    mq.publisher::<u64>("", queue).send_all(&vec![seconds; count]).await.unwrap();
}

/// The known counts that are not zero, by location.
fn pending(metrics: &Scraper, queue: &str) -> Vec<String> {
    let mut scrape = metrics.scrape();
    scrape.retain(|it| it.name == "acemq_consume_pending" && it.labels["queue"] == queue);
    let counts = scrape.iter().filter(|it| it.value > 0.0);
    let mut counts =
        Vec::from_iter(counts.map(|it| format!("{} {}", it.labels["location"], it.value)));
    counts.sort();
    counts
}

#[tokio::test(start_paused = true)]
async fn age_includes_the_wait_and_counts_only_successes() {
    let metrics = Scraper::of_this_thread();
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    let _search = mq.subscribe("search", Router::new().on("search", snooze_once)).await.unwrap();
    send(&mq, "search", 120, 1).await;
    sleep(200 * SECOND).await;
    assert_eq!(metrics.value("consume_age_count", &["search"]), 1.0);
    assert!((119.0..=122.0).contains(&metrics.value("consume_age_sum", &["search"])));
    assert_eq!(pending(&metrics, "search"), [""; 0]);
}

#[tokio::test(start_paused = true)]
#[ignore = "needs promtool"]
async fn alerts_fire_for_stalls_and_not_for_healthy_waits() {
    const MINUTES: u32 = 30;
    let metrics = Scraper::of_this_thread();
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    let limit = RateLimit::per_second(10);
    limit.pause(DAY).await.unwrap();
    let subscribe = |queue: &str| mq.subscribe(queue, Router::new().on(queue, snooze_once));
    let throttle = async |_: Message<u64>| Err::<(), _>(acemq::snooze(30 * SECOND));
    let throttled = |queue: &str| mq.subscribe(queue, Router::new().on(queue, throttle));
    let acquire = async |limit: RateLimit, _: Message<u64>| limit.acquire_within(SECOND).await;
    let fail = async |_: Message<u64>| Err::<(), _>(HandlerError::from("the endpoint is down"));
    let work = async |_: Message<u64>| {
        sleep(DAY).await;
        anyhow::Ok(())
    };
    let paused_call = Router::with_state(limit.clone()).on("paused-call", acquire);
    let long_retries = mq.subscribe("long-retries", Router::new().on("long-retries", fail));
    let long_jobs = mq.subscribe("long-jobs", Router::new().on("long-jobs", work));
    let mut consumers = vec![
        throttled("throttled").await.unwrap(),
        throttled("throttled-ordered").ordered().await.unwrap(),
        subscribe("paused").consumer(move |it| it.rate_limit(limit)).await.unwrap(),
        mq.subscribe("paused-call", paused_call).await.unwrap(),
        throttled("one-polling").await.unwrap(),
        subscribe("one-snooze-ordered").ordered().await.unwrap(),
        long_retries.retry(RetryPolicy::fixed(2, DAY)).await.unwrap(),
        long_jobs.concurrency(5).handler_timeout(2 * DAY).await.unwrap(),
    ];
    for queue in ["healthy", "one-snooze", "burst", "lost", "lost-unsampled", "paused-consumer"] {
        consumers.push(subscribe(queue).await.unwrap());
    }
    for (queue, seconds, count) in [
        ("throttled", 0, 100),
        ("throttled-ordered", 0, 15),
        ("paused", 0, 15),
        ("paused-call", 0, 100),
        ("one-polling", 0, 1),
        ("one-snooze", 86_400, 1),
        ("one-snooze-ordered", 86_400, 1),
        ("long-retries", 0, 100),
        ("long-jobs", 0, 5),
        ("burst", 300, 100),
        ("lost", 300, 3),
        ("lost-unsampled", 5, 3),
        ("paused-consumer", 300, 3),
    ] {
        send(&mq, queue, seconds, count).await;
    }
    let traffic = async {
        // To a client, a message that the broker keeps after its due time looks like a purged one.
        sleep(SECOND).await;
        consumers.last().unwrap().pause().await.unwrap();
        assert_eq!(mq.purge_queue("lost-unsampled.retry.quorum.5s").await.unwrap(), 3);
        sleep(200 * SECOND).await;
        assert_eq!(mq.purge_queue("lost.retry.quorum.5m").await.unwrap(), 3);
        loop {
            send(&mq, "healthy", 60, 20).await;
            sleep(30 * SECOND).await;
        }
    };
    let history = tokio::select! {
        history = metrics.history(MINUTES) => history,
        () = traffic => unreachable!(),
    };
    let firing = r#"ALERTS{alertname=~"AcemqQueueStalled|AcemqRetries.*",alertstate="firing"}"#;
    let ever_fired = format!("count by (alertname, queue) (count_over_time({firing}[1h]))");
    let stalled = ["throttled", "throttled-ordered", "paused", "paused-call"];
    let expected = (stalled.map(|queue| ("AcemqQueueStalled", queue)).into_iter())
        .chain(["lost", "lost-unsampled"].map(|queue| ("AcemqRetriesNotReturning", queue)))
        .map(|(alert, queue)| format!("{{alertname={alert:?},queue={queue:?}}}"));
    assert_alerts(&history, MINUTES, &ever_fired, &Vec::from_iter(expected));
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn pending_counts_every_location_with_few_permissions_and_logs_no_error() {
    let options = BrokerOptions { version: BrokerVersion::V4, ..BrokerOptions::default() };
    let broker = OwnBroker::start_with(options).await;
    let subscribe = |mq: &Client| mq.subscribe("search", Router::new().on("search", snooze_once));
    // It has no recorder, and leaves messages in a delay queue that is not the policy's.
    let earlier = acemq::connect(broker.url()).await.unwrap();
    let consumer = subscribe(&earlier).await.unwrap();
    send(&earlier, "search", 3_600, 3).await;
    eventually("they snooze", 90 * SECOND, async || consumer.counters().snoozed == 3).await;
    consumer.close().await.unwrap();
    send(&earlier, "search", 0, 45).await;
    earlier.close().await.unwrap();

    broker.ctl(&["set_permissions", "guest", "^$", "^amq.default$", "^search"]).await;
    let metrics = Scraper::of_this_thread();
    let limit = RateLimit::per_second(10);
    limit.pause(DAY).await.unwrap();
    let mut replicas = Vec::new();
    for limit in [limit.clone(), limit] {
        let mq = acemq::connect(broker.url()).await.unwrap();
        let replica = subscribe(&mq).consumer(move |it| it.rate_limit(limit).declare(false));
        replicas.push(replica.await.unwrap());
    }
    let errors = || broker.log().matches("[error]").count();
    let before = errors();
    eventually("all are counted", 90 * SECOND, async || {
        pending(&metrics, "search") == ["prefetch 40", "queue 5", "retry.quorum.1h 3"]
    })
    .await;
    assert_eq!(errors(), before, "{}", broker.log());
}
