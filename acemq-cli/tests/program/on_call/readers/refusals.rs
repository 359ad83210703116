//! Queues that no read leaves as they were.

use acemq::{ErrorKind, HandlerError, Message, Queue, consume::Router};
use serde_json::json;

use super::{DELAY_QUEUE, site};
use crate::support::Run as _;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn library_refuses_harmful_read_and_touches_nothing() {
    let (_host, site) = site().await;
    site.mq.declare_queue(&Queue::new("elsewhere")).await.unwrap();
    for (name, queue, why) in [
        ("ledger", Queue::ordered as fn(_) -> _, "ordered"),
        ("journal", |queue: Queue| queue.classic().single_active_consumer(), "ordered"),
        ("fleeting", Queue::auto_delete, "auto-delete"),
        ("work", |queue| queue, "delivery limit"),
        ("pay.retry.5m", |queue| queue, "delivery limit"),
        ("pay.retry.quorum.5m", |queue| queue, "delivery limit"),
    ] {
        site.mq.declare_queue(&queue(Queue::new(name))).await.unwrap();
        site.send_numbers(name, 3).await;
        let peeked = site.mq.peek(name).limit(1).messages().await.expect_err(name);
        let replay = || site.mq.replay("elsewhere").out_of(name).filter(|_| false);
        let previewed = replay().dry_run().await.unwrap().into_result().expect_err(name);
        let filtered = replay().await.unwrap().into_result().expect_err(name);
        for error in [&peeked, &*previewed, &*filtered] {
            assert_eq!(error.kind(), ErrorKind::Config, "{error}");
            assert!(error.to_string().contains(why), "{error}");
        }
        let left = site.json(0, &format!("consume {name}"));
        let left = Vec::from_iter(left.iter().map(|it| json!([it["body"], it["redelivered"]])));
        assert_eq!(json!(left), json!([[0, false], [1, false], [2, false]]), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn backlog_of_a_consumer_is_read_only_with_allow_reorder() {
    let (_host, site) = site().await;
    site.mq.declare_queue(&Queue::new("jobs").classic()).await.unwrap();
    site.send_numbers("jobs", 3).await;
    let connection = lapin::Connection::connect(&site.url, Default::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.basic_qos(1, Default::default()).await.unwrap();
    let (options, arguments) = Default::default();
    let _busy = channel.basic_consume("jobs".into(), "".into(), options, arguments).await.unwrap();
    site.holds("jobs", 2).await;

    site.fails(2, "consume jobs --peek", "--allow-reorder");
    assert_eq!(site.json(0, "consume jobs --peek --allow-reorder").len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn retries_leaves_a_queue_that_is_only_named_like_a_delay_queue() {
    let (_host, site) = site().await;
    site.mq.declare_queue(&Queue::new("pay")).await.unwrap();
    for (delay, form) in [("5m", (|quorum| quorum) as fn(_) -> _), ("6m", Queue::classic)] {
        let name = format!("pay.retry.{delay}");
        site.mq.declare_queue(&form(Queue::new(&*name))).await.unwrap();
        site.send_numbers(&name, 5).await;
        for verb in ["list", "now", "discard --yes"] {
            site.fails(1, &format!("retries {verb} pay --delay {delay}"), "not a delay queue");
        }
        assert_eq!(site.take_all(&name).await, [0, 1, 2, 3, 4]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn delay_queue_with_delayed_retry_policy_is_not_read() {
    let (host, site) = site().await;
    site.with_delay_queue(3).await;
    // An older broker has no such policy, so there is nothing to refuse.
    if !testkit::is_rabbitmq_4_3(&site.url).await {
        return assert_eq!(site.json(0, "retries list jobs").len(), 3);
    }
    let policy = json!({ "delayed-retry-type": "all", "delayed-retry-min": 600_000 }).to_string();
    host.ctl(&["set_policy", "later", "^jobs", &policy]).await;

    // At once, before the statistics have the policy.
    for command in
        ["discard jobs", "now jobs", "list jobs", "now jobs --dry-run", "now jobs --id x"]
    {
        site.fails(1, &format!("retries {command}"), "delayed-retry-type");
    }
    site.fails(2, &format!("consume {DELAY_QUEUE} --peek"), "delayed-retry-type");
    assert_eq!(site.ready(DELAY_QUEUE).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn replay_to_an_ordered_queue_needs_allow_reorder() {
    let (_host, site) = site().await;
    let router = || Router::new().on("job", async |_: Message<u32>| Ok::<_, HandlerError>(()));
    site.mq.subscribe("ledger", router()).ordered().await.unwrap().close().await.unwrap();
    site.mq.subscribe("books", router()).partitions(2).await.unwrap().close().await.unwrap();
    for queue in ["ledger", "books", "books.p1"] {
        let dead_letters = format!("{queue}.dlq");
        site.send_numbers(&dead_letters, 2).await;
        let error = site.mq.replay(queue).await.unwrap().into_result().expect_err(queue);
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        for flags in ["", "--dry-run", "--position 2"] {
            let mut replay = site.command(&format!("dlq replay {queue} {flags}"));
            let ended = replay.ended();
            assert_eq!(ended.code, Some(2), "{ended:?}");
            assert!(ended.stderr.contains("after later messages"), "{ended:?}");
            assert!(ended.stderr.contains("--allow-reorder"), "{ended:?}");
        }
        assert_eq!(site.ready(queue).await, 0);
        site.ends(0, &format!("dlq replay {queue} --allow-reorder"));
        assert_eq!(site.take_all(queue).await, [0, 1]);
    }
}
