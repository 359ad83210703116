//! `acemq retries`, beside a consumer whose first attempts fail.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use acemq::{Consumer, HandlerError, Message, Queue, RetryPolicy, consume::Router, retry_after};
use parking_lot::Mutex;
use serde_json::{Value, json};
use testkit::{BrokerVersion, VirtualHost, eventually};

use super::{PATIENCE, Site, column};
use crate::{support::Run as _, times::parse_rfc3339};

const HOUR: Duration = Duration::from_secs(3_600);

/// An attempt that a consumer has run, and its start.
type Attempt = (Message<u32>, SystemTime);

#[derive(Clone, Default)]
struct Runs(Arc<Mutex<Vec<Attempt>>>);

impl Runs {
    /// A job's payload is the number of its attempts that fail.
    fn router(&self) -> Router {
        let runs = self.clone();
        Router::new().on("job", move |job: Message<u32>| {
            let fails = job.attempt() <= *job.payload();
            let error = format!("{} is unreachable", job.id());
            runs.0.lock().push((job, SystemTime::now()));
            async move { if fails { Err(HandlerError::from(error)) } else { Ok(()) } }
        })
    }

    /// The ids of the second attempts, in order.
    fn retried(&self) -> Vec<String> {
        let runs = self.0.lock();
        let retries = runs.iter().filter(|(job, _)| job.attempt() == 2);
        retries.map(|(job, _)| job.id().to_owned()).collect()
    }

    async fn until_retried(&self, count: usize) {
        eventually("the retries run", PATIENCE, async || self.retried().len() == count).await;
    }
}

async fn on_both_versions(test: impl AsyncFn(Site)) {
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        eprintln!("on {version:?}");
        let host = VirtualHost::create(version).await;
        test(Site::managed(&host, "jobs").await).await;
    }
}

impl Site {
    async fn work(&self, policy: RetryPolicy) -> (Consumer, Runs) {
        let runs = Runs::default();
        let subscription = self.mq.subscribe("jobs", runs.router()).retry(policy).concurrency(1);
        (subscription.await.expect("a consumer"), runs)
    }

    async fn send_job(&self, id: &str, failures: u32) {
        self.mq.send_to_queue("jobs", &failures).message_type("job").id(id).await.expect("sent");
    }

    /// Sends jobs that fail once, and waits until each is in the delay queue.
    async fn fail_in_turn(&self, ids: &[&str], delay_queue: &str) {
        for id in ids {
            let before = self.ready(delay_queue).await;
            self.send_job(id, 1).await;
            self.holds(delay_queue, before + 1).await;
        }
    }

    /// The ids in a delay queue, in the order in which they will expire.
    async fn order_of(&self, delay_queue: &str) -> Vec<String> {
        let messages = self.mq.peek(delay_queue).limit(u64::MAX).messages().await.expect("read");
        messages.iter().map(|message| message.id().to_owned()).collect()
    }
}

fn time(value: &Value) -> SystemTime {
    parse_rfc3339(value.as_str().expect("a time")).expect("RFC 3339")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn list_shows_error_and_due_time_and_invents_none() {
    on_both_versions(async |site| {
        let _work = site.work(RetryPolicy::fixed(3, HOUR)).await;
        site.fail_in_turn(&["a", "b"], "jobs.retry.quorum.1h").await;
        // As another language declares and fills it. A due time without a time of failure is stale.
        site.pika(
            &testkit::python(),
            "
arguments = {'x-message-ttl': 2700000, 'x-dead-letter-exchange': 'acemq.retry', 'x-dead-letter-routing-key': queue}
channel.queue_declare('jobs.retry.45m', durable=True, arguments=arguments)
send('jobs.retry.45m', '1', message_id='old', headers={'x-acemq-attempt': 3, 'x-acemq-retry-at': 1, 'x-acemq-retry-reason': 'stale'})",
        );

        let rows = site.json(0, "retries list jobs");
        assert_eq!(column(&rows, "id"), json!(["a", "b", "old"]));
        assert_eq!(column(&rows, "attempt"), json!([2, 2, 3]));
        assert_eq!(column(&rows, "reason"), json!(["a is unreachable", "b is unreachable", null]));
        let wait = time(&rows[0]["due_at"]).duration_since(time(&rows[0]["failed_at"])).unwrap();
        assert_eq!(wait.as_secs(), HOUR.as_secs());
        assert_eq!(rows[2]["due_at"], Value::Null);

        let text = site.ends(0, "retries list jobs").text();
        for part in ["in 59m", "a is unreachable", "unknown", "jobs.retry.45m"] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(column(&site.json(0, "retries list jobs --reason 'b is'"), "id"), json!(["b"]));
        site.fails(0, "retries list jobs --limit 1", "2 more messages not shown");
        site.fails(2, "retries list jobs --position 1", "only dead letters");
        site.fails(5, "retries list jbos", "there is no queue");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn now_runs_only_the_chosen_message_unchanged_and_once() {
    on_both_versions(async |site| {
        let (_consumer, runs) = site.work(RetryPolicy::delays([2 * HOUR, HOUR, HOUR])).await;
        site.fail_in_turn(&["a"], "jobs.retry.quorum.2h").await;
        site.mq.declare(&acemq::Topology::new().bind("jobs", "amq.topic", "job.#")).await.unwrap();
        let publisher = site.mq.publisher::<u32>("amq.topic", "job.eu").message_type("job");
        publisher.send(&9).id("b").priority(7).await.unwrap();
        site.holds("jobs.retry.quorum.2h", 2).await;

        let preview = site.json(0, "retries now jobs --id b --dry-run");
        assert_eq!(preview[0]["reasons"][0]["reason"], "b is unreachable");
        assert_eq!(site.ready("jobs.retry.quorum.2h").await, 2);
        let done = site.ends(0, "retries now jobs --id b").text();
        assert!(done.starts_with("retried 1 waiting message of jobs"), "{done}");
        site.holds("jobs.retry.quorum.1h", 1).await;

        let (job, _) = runs.0.lock().pop().unwrap();
        assert_eq!((job.id(), job.attempt(), job.envelope().message_type()), ("b", 2, "job"));
        assert_eq!((job.exchange(), job.routing_key()), ("amq.topic", "job.eu"));
        assert_eq!(job.properties().priority(), Some(7));
        assert_eq!((job.envelope().replayed().count, job.envelope().replayed().at), (0, None));
        let rows = site.json(0, "retries list jobs");
        assert_eq!(column(&rows, "id"), json!(["b", "a"]));
        assert_eq!(column(&rows, "attempt"), json!([3, 2]));
        site.fails(5, "retries now jobs --id c", "no such message waits");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn discard_covers_partitions_and_saves_what_import_reads() {
    on_both_versions(async |site| {
        let fail = async |_: Message<u32>| Err::<(), _>(retry_after(HOUR, "throttled"));
        let mut consumers = Vec::new();
        for queue in ["jobs", "jobs.p0", "jobs.print"] {
            let subscription = site.mq.subscribe(queue, Router::new().on("job", fail));
            consumers.push(subscription.retry(RetryPolicy::fixed(3, HOUR)).await.unwrap());
            site.mq.send_to_queue(queue, &1).message_type("job").id(queue).await.unwrap();
            site.holds(&format!("{queue}.retry.quorum.1h"), 1).await;
        }
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("saved.jsonl").display().to_string();

        site.fails(2, &format!("retries discard jobs --save {file}"), "needs confirmation");
        let done = site.json(0, &format!("retries discard jobs --save {file} --yes"));
        assert_eq!((&done[0]["discarded"], &done[0]["left"]), (&json!(2), &json!(0)));
        assert!(site.json(0, "retries list jobs").is_empty());
        assert_eq!(site.ready("jobs.print.retry.quorum.1h").await, 1);

        site.ends(0, &format!("dlq import jobs {file}"));
        let saved = site.json(0, "dlq list jobs");
        assert_eq!(column(&saved, "id"), json!(["jobs.p0", "jobs"]));
        assert_eq!(column(&saved, "reason"), json!(["throttled", "throttled"]));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn partial_answer_is_never_reported_as_complete() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mut site = Site::managed(&host, "jobs").await;
    let _work = site.work(RetryPolicy::delays([HOUR, 2 * HOUR])).await;
    site.fail_in_turn(&["a"], "jobs.retry.quorum.1h").await;
    site.mq.declare_queue(&Queue::new("jobs.p0")).await.unwrap();
    let delay_queue = Queue::new("jobs.p0.retry.1h").classic().message_ttl(HOUR);
    let delay_queue = delay_queue.dead_letter_exchange("").dead_letter_routing_key("jobs.p0");
    site.mq.declare_queue(&delay_queue).await.unwrap();
    site.mq.send_to_queue("jobs.p0.retry.1h", &1).id("b").await.unwrap();

    let connection = lapin::Connection::connect(&site.url, Default::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    let (queue, options) = ("jobs.retry.quorum.2h".into(), Default::default());
    let _reader =
        channel.basic_consume(queue, "".into(), options, Default::default()).await.unwrap();
    assert_eq!(column(&site.json(1, "retries list jobs"), "id"), json!(["a", "b"]));
    assert_eq!(site.json(1, "retries now jobs --dry-run")[0]["left"], Value::Null);

    site.management.clear();
    for verb in ["list", "now", "discard --yes"] {
        site.fails(2, &format!("retries {verb} jobs"), "needs the management API");
    }
    assert_eq!(column(&site.json(0, "retries list jobs --delay 60m"), "id"), json!(["a", "b"]));
    site.fails(5, "retries list jobs --delay 1h --delay 3h", "jobs.retry.quorum.3h");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn selective_commands_keep_the_order_of_a_delay_queue() {
    const DELAY: &str = "jobs.retry.quorum.1h";
    on_both_versions(async |site| {
        let (_consumer, runs) = site.work(RetryPolicy::fixed(3, HOUR)).await;
        let ids = Vec::from_iter((0..600).map(|number| format!("j-{number}")));
        let send = async |ids: &[String]| {
            for id in ids {
                site.mq.send_to_queue(DELAY, &0).message_type("job").id(id).await.unwrap();
            }
        };
        send(&ids[..300]).await;
        // A message that arrives during a read must stay behind the older ones.
        let reads = async {
            for line in ["list jobs -n 1", "now jobs -n 1", "discard jobs --id j-280 --yes"] {
                let mut command = site.command(&format!("retries {line}"));
                tokio::task::spawn_blocking(move || command.ended().done()).await.unwrap();
                site.mq.peek(DELAY).limit(1).messages().await.unwrap();
            }
        };
        tokio::join!(reads, send(&ids[300..]));

        let expected = Vec::from_iter(ids[1..].iter().filter(|id| *id != "j-280").cloned());
        assert_eq!(site.order_of(DELAY).await, expected);
        eventually("the first runs", PATIENCE, async || runs.0.lock().len() == 1).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn listing_past_the_delivery_limit_keeps_due_times() {
    const DELAY: Duration = Duration::from_secs(30);
    let check = async |version| {
        let host = VirtualHost::create(version).await;
        let site = Site::managed(&host, "jobs").await;
        let (_consumer, runs) = site.work(RetryPolicy::fixed(3, DELAY)).await;
        site.fail_in_turn(&["a", "b", "c"], "jobs.retry.quorum.30s").await;
        let rows = site.json(0, "retries list jobs");
        for _ in 0..25 {
            site.order_of("jobs.retry.quorum.30s").await;
        }
        assert!(runs.retried().is_empty());

        runs.until_retried(3).await;
        for (job, at) in runs.0.lock().iter().filter(|(job, _)| job.attempt() == 2) {
            let row = rows.iter().find(|row| row["id"] == job.id()).unwrap();
            // The broker's clock and the due time are each rounded to a millisecond.
            let due = time(&row["due_at"]) - Duration::from_millis(2);
            let late = at.duration_since(due).expect("not early");
            eprintln!("{version:?}: {} ran {late:?} after its due time", job.id());
            assert!(late < Duration::from_secs(5), "{late:?}");
        }
    };
    tokio::join!(check(BrokerVersion::V3), check(BrokerVersion::V4));
}
