//! `AcemqQueueBehind` on the scrapes of running consumers.

use std::time::Duration;

use acemq::{Client, HandlerError, Message, Queue, consume::Router, testing::MemoryBroker};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::{deploy::assert_alerts, scrape::Scraper};

const MINUTES: u32 = 25;

/// A queue, the seconds that a job takes, the size of a burst, and the seconds between bursts.
type Traffic = (&'static str, u64, u32, u64);

const TRAFFIC: [Traffic; 11] = [
    ("slow", 10, 1, 3),
    ("hot", 10, 1, 3),
    ("paused", 1, 1, 3),
    ("stuck", 100_000, 1, 3),
    ("slow-batches", 100, 1, 3),
    ("steady", 1, 1, 3),
    ("bursts", 2, 120, 300),
    ("standing", 3, 1, 3),
    ("long", 900, 1, 1_000),
    ("ordered", 1, 1, 3),
    ("batches", 30, 1, 3),
];

async fn work(job: Message<u64>) -> Result<(), HandlerError> {
    sleep(Duration::from_secs(*job.payload())).await;
    Ok(())
}

async fn send(mq: &Client, queue: &str, seconds: u64, count: u32) {
    for _ in 0..count {
        mq.send_to_queue(queue, &seconds).ordering_key("b").await.unwrap();
    }
}

async fn produce(mq: &Client, (queue, seconds, burst, interval): Traffic) {
    loop {
        send(mq, queue, seconds, burst).await;
        sleep(Duration::from_secs(interval)).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "needs promtool"]
async fn alert_fires_only_for_queues_whose_messages_wait_ten_minutes() {
    let metrics = Scraper::of_this_thread();
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    let subscribe = |queue: &str| mq.subscribe(queue, Router::new().on(queue, work));
    let _hot = subscribe("hot").partitions(2).await.unwrap();
    let paused = subscribe("paused").await.unwrap();
    paused.pause().await.unwrap();
    let mut consumers = vec![subscribe("ordered").ordered().await.unwrap()];
    for queue in ["slow", "steady", "idle", "bursts", "standing"] {
        consumers.push(subscribe(queue).await.unwrap());
    }
    for queue in ["stuck", "long"] {
        consumers.push(subscribe(queue).handler_timeout(Duration::from_hours(48)).await.unwrap());
    }
    for queue in ["batches", "slow-batches"] {
        mq.declare_queue(&Queue::new(queue)).await.unwrap();
        let batches = mq.consumer(queue).batch(10, Duration::from_secs(1));
        let handler = async |mut jobs: Vec<Message<u64>>| work(jobs.remove(0)).await;
        consumers.push(batches.start(handler).await.unwrap());
    }
    // Five minutes of work, which never shrink.
    send(&mq, "standing", 3, 100).await;
    send(&mq, "batches", 30, 100).await;

    let history = tokio::select! {
        history = metrics.history(MINUTES) => history,
        _ = join_all(TRAFFIC.map(|traffic| produce(&mq, traffic))) => unreachable!(),
    };
    for queue in ["standing", "batches"] {
        assert!(metrics.value("consume_backlog", &[queue]) > 50.0);
    }
    let firing = r#"ALERTS{alertname="AcemqQueueBehind",alertstate="firing"}"#;
    let ever_fired = format!("count by (queue) (count_over_time({firing}[1h]))");
    let behind = ["slow", "hot.p1", "paused", "stuck", "slow-batches"];
    assert_alerts(
        &history,
        MINUTES,
        &ever_fired,
        &behind.map(|queue| format!("{{queue={queue:?}}}")),
    );
}
