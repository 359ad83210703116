//! Quorum delay queues that are long, busy, far away or read by other clients.

use std::{sync::Arc, time::Duration};

use acemq::{HandlerError, Message, RetryPolicy, consume::Router, replay::QueuedMessage};
use futures_util::StreamExt as _;
use parking_lot::Mutex;
use testkit::Proxy;
use tokio::{sync::Barrier, time::timeout};

use super::{DELAY_QUEUE, PATIENCE, site};

fn number(message: &QueuedMessage) -> u32 {
    serde_json::from_slice(message.body()).expect("a number")
}

/// Earlier releases and other tools end a read by closing its channel, and the broker carries that
/// count into the work queue.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn consumer_counts_no_crash_for_returns_in_a_delay_queue() {
    const WAITING: &str = "jobs.retry.quorum.8s";
    const JOBS: u32 = 30;
    let (_host, site) = site().await;
    // Suspected poison messages run one at a time, so they would never meet here.
    let all_running = Arc::new(Barrier::new(JOBS as usize + 1));
    let running = Arc::clone(&all_running);
    let router = Router::new().on("job", move |job: Message<u32>| {
        let running = Arc::clone(&running);
        async move {
            if job.attempt() == 1 {
                return Err(HandlerError::from("down"));
            }
            running.wait().await;
            Ok(())
        }
    });
    let policy =
        RetryPolicy::fixed(2, Duration::from_secs(8)).wait_in_broker_from(Duration::from_secs(1));
    let jobs = site.mq.subscribe("jobs", router).retry(policy).concurrency(32);
    let _jobs = jobs.consumer(|consumer| consumer.crash_limit(5)).await.unwrap();
    let publisher = site.mq.publisher::<u32>("", "jobs").message_type("job");
    publisher.send_all(&Vec::from_iter(0..JOBS)).await.unwrap();

    let connection = lapin::Connection::connect(&site.url, Default::default()).await.unwrap();
    for _ in 0..3 {
        site.holds(WAITING, JOBS.into()).await;
        let channel = connection.create_channel().await.unwrap();
        let (options, arguments) = Default::default();
        let reader = channel.basic_consume(WAITING.into(), "".into(), options, arguments);
        let mut reader = reader.await.unwrap();
        assert_eq!(reader.by_ref().take(JOBS as usize).count().await, JOBS as usize);
        channel.close(200, "OK".into()).await.unwrap();
    }
    timeout(PATIENCE, all_running.wait()).await.expect("every retry runs");
    assert_eq!(site.ready("jobs.dlq").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn reads_keep_the_order_of_a_busy_delay_queue_without_a_delivery_limit() {
    let (host, site) = site().await;
    host.ctl(&["set_policy", "unlimited", "^jobs", r#"{"delivery-limit":-1}"#]).await;
    site.with_delay_queue(50).await;
    let mut sent = 50;
    for _ in 0..5 {
        // The filter holds up the read until another message has arrived.
        let (seen, mut first) = tokio::sync::mpsc::unbounded_channel();
        let (arrived, wait) = std::sync::mpsc::channel();
        let wait = Mutex::new(wait);
        let filter = move |message: &QueuedMessage| {
            if message.position() == 1 {
                seen.send(()).unwrap();
                tokio::task::block_in_place(|| wait.lock().recv()).unwrap();
            }
            false
        };
        let read = site.mq.replay("jobs").out_of(DELAY_QUEUE).filter(filter).dry_run();
        let read = read.start().unwrap();
        first.recv().await.unwrap();
        site.mq.send_to_queue(DELAY_QUEUE, &sent).await.unwrap();
        arrived.send(()).unwrap();
        assert_eq!(read.outcome().await.into_result().unwrap().skipped, u64::from(sent));
        sent += 1;
    }
    assert_eq!(site.take_all(DELAY_QUEUE).await, Vec::from_iter(0..sent));
}

/// The broker shows that it has taken the messages back only by its count of consumers.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn discard_that_the_broker_does_not_confirm_fails() {
    let (_host, site) = site().await;
    site.with_delay_queue(5).await;
    // The filter holds up the read until another reader has subscribed.
    let (seen, mut first) = tokio::sync::mpsc::unbounded_channel();
    let (subscribed, wait) = std::sync::mpsc::channel();
    let wait = Mutex::new(wait);
    let is_last = move |message: &QueuedMessage| {
        if message.position() == 5 {
            seen.send(()).unwrap();
            tokio::task::block_in_place(|| wait.lock().recv()).unwrap();
        }
        message.position() == 5
    };
    let mq = acemq::connect(&*site.url).connect_timeout(Duration::from_secs(2)).await.unwrap();
    let discard = mq.replay("jobs").out_of(DELAY_QUEUE).filter(is_last).discard().start().unwrap();
    first.recv().await.unwrap();
    let connection = lapin::Connection::connect(&site.url, Default::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    let (options, arguments) = Default::default();
    let other = channel.basic_consume(DELAY_QUEUE.into(), "".into(), options, arguments);
    let _other = other.await.unwrap();
    subscribed.send(()).unwrap();

    let error = discard.outcome().await.into_result().unwrap_err();
    assert!(error.to_string().contains("did not confirm the acknowledgements"), "{error}");
    channel.close(200, "OK".into()).await.unwrap();
    site.holds(DELAY_QUEUE, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn filtered_discard_outlasts_silence_on_a_slow_link() {
    let (_host, site) = site().await;
    site.with_delay_queue(0).await;
    // Each takes longer to arrive than a reader waits before it asks whether the queue is empty.
    let jobs = Vec::from_iter((0..12).map(|number| (number, "x".repeat(100_000))));
    site.mq.publisher("", DELAY_QUEUE).send_all(&jobs).await.unwrap();
    let proxy = Proxy::in_front_of(&site.url).await;
    proxy.slow(200_000);
    let far = acemq::connect(proxy.url_for(&site.url)).connect_timeout(Duration::from_secs(2));
    let far = far.await.unwrap();
    let odd = far.replay("jobs").out_of(DELAY_QUEUE).filter(|it| it.position() % 2 == 1);
    let outcome = odd.require_complete().discard().await.unwrap().into_result().unwrap();
    assert_eq!((outcome.moved, outcome.skipped), (6, 6));
    assert_eq!(site.ready(DELAY_QUEUE).await, 6);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn filtered_replay_of_a_long_delay_queue_moves_each_message_once() {
    const WAITING: u32 = 60_000;
    let (_host, site) = site().await;
    site.with_delay_queue(WAITING).await;
    let odd = site.mq.replay("jobs").out_of(DELAY_QUEUE).filter(|it| number(it) % 2 == 1);
    let outcome = odd.into_queue("jobs").keep_attempts().await.unwrap().into_result().unwrap();
    assert_eq!((outcome.moved, outcome.skipped), (30_000, 30_000));
    site.holds("jobs", 30_000).await;

    let mut left = Vec::new();
    let scan = site.mq.peek(DELAY_QUEUE).scan(|message| {
        left.push(number(&message));
        true
    });
    scan.await.unwrap();
    assert!(left.iter().copied().eq((0..WAITING).step_by(2)), "{} are left", left.len());
}
