//! `acemq consume` on a backlog that is larger than its prefetch.

use std::{
    collections::BTreeSet, io::Read as _, net::TcpListener, ops::RangeInclusive, process::Child,
    sync::Arc,
};

use acemq::Queue;
use serde_json::Value;
use testkit::Proxy;

use crate::{
    broker::{Broker, on_every_broker},
    support::{Finish as _, Run as _},
};

/// Publishes `[number, padding]`, so that a few hundred messages fill a pipe.
async fn fill(broker: &Broker, queue: &str, numbers: RangeInclusive<u64>) {
    let messages = Vec::from_iter(numbers.map(|number| (number, "x".repeat(200))));
    broker.mq.publisher("", queue).send_all(&messages).await.expect("sent");
}

fn consume(broker: &Broker, queue: &str, flags: &[&str]) -> Vec<Value> {
    let mut consume = broker.acemq(["consume", queue, "--json", "--no-management"]);
    // Into a pipe, a quorum queue is otherwise read one message at a time.
    if !flags.iter().any(|flag| flag.starts_with("--prefetch")) {
        consume.arg("--prefetch=256");
    }
    consume.args(flags).ended().done().objects()
}

fn numbers(messages: &[Value]) -> Vec<u64> {
    messages.iter().map(|message| message["body"][0].as_u64().expect("a number")).collect()
}

fn was_requeued(message: &Value) -> bool {
    let counts = ["x-delivery-count", "x-acquired-count"].map(|name| &message["headers"][name]);
    message["redelivered"] == true || counts.iter().any(|count| count.as_u64() > Some(0))
}

/// Starts the command, and returns once it has printed. It then blocks on the full pipe.
fn started(broker: &Broker, url: &str) -> Child {
    let mut consume = broker.acemq(["consume", &broker.queue, "--body-only", "--no-management"]);
    let mut consume =
        consume.arg("--prefetch=256").env("ACEMQ_URL", url).spawn().expect("run the program");
    consume.stdout.as_mut().expect("its output").read_exact(&mut [0]).expect("a byte");
    consume
}

/// The numbers in the output of [`started`], whose first byte is gone.
fn printed(text: &str) -> Vec<u64> {
    let number = |line: &str| line.trim_start_matches('[').split_once(',')?.0.parse().ok();
    text.lines().map(|line| number(line).expect(line)).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consume_does_not_wait_for_management_api_if_amqp_shows_arguments() {
    on_every_broker("silent-api", async |broker: Arc<Broker>| {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        silent.set_nonblocking(true).unwrap();
        let management = format!("--management=http://{}", silent.local_addr().unwrap());
        fill(&broker, &broker.queue, 1..=1).await;
        let mut consume = broker.acemq(["consume", &broker.queue, "--json", &management]);
        assert_eq!(numbers(&consume.ended().done().objects()), [1]);
        assert!(silent.accept().is_err(), "the management API was contacted");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consume_count_requeues_no_message_at_any_prefetch() {
    on_every_broker("exact", async |broker: Arc<Broker>| {
        let classic = format!("{}.classic", broker.queue);
        broker.mq.declare_queue(&Queue::new(&*classic).classic()).await.unwrap();
        for queue in [&broker.queue, &classic] {
            fill(&broker, queue, 1..=3_500).await;
            let mut taken = Vec::new();
            for (count, prefetch) in
                [(1, 1_000), (20, 1_000), (21, 1_000), (333, 7), (333, 50), (2_500, 1_000)]
            {
                let flags = [format!("--count={count}"), format!("--prefetch={prefetch}")];
                let messages = consume(&broker, queue, &[&flags[0], &flags[1]]);
                assert_eq!(messages.len(), count);
                taken.extend(messages);
            }
            taken.extend(consume(&broker, queue, &["--count=1000"]));
            assert_eq!(numbers(&taken), Vec::from_iter(1..=3_500), "{queue}");
            assert_eq!(taken.iter().find(|message| was_requeued(message)), None, "{queue}");
            assert!(consume(&broker, queue, &[]).is_empty());
        }
        broker.mq.delete_queue(&classic).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consume_prints_same_with_and_without_follow() {
    on_every_broker("same", async |broker: Arc<Broker>| {
        fill(&broker, &broker.queue, 1..=100).await;
        let export = ["dlq", "export", &broker.queue, "--exact", "--force", "--no-management"];
        let exported = broker.acemq(export).ended().done().stdout;
        broker.becomes_ready(100).await;
        broker.mq.purge_queue(&broker.queue).await.unwrap();
        let [followed, drained] = [&["--follow", "--count=100"][..], &[]].map(|flags| {
            let import = ["dlq", "import", &broker.queue, "-", "--exact", "--no-management"];
            broker.acemq(import).fed(&exported).done();
            consume(&broker, &broker.queue, flags)
        });
        assert_eq!(followed, drained);
        assert_eq!(drained.len(), 100);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consume_keeps_auto_delete_queue_until_empty() {
    on_every_broker("fleeting", async |broker: Arc<Broker>| {
        let queue = format!("{}.auto", broker.queue);
        broker.mq.declare_queue(&Queue::new(&*queue).auto_delete()).await.unwrap();
        fill(&broker, &queue, 1..=300).await;
        assert_eq!(numbers(&consume(&broker, &queue, &[])), Vec::from_iter(1..=300));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn sigint_mid_drain_removes_exactly_printed_messages() {
    on_every_broker("sigint", async |broker: Arc<Broker>| {
        fill(&broker, &broker.queue, 1..=3_000).await;
        let child = started(&broker, broker.url());
        child.signal("INT");
        let mut all = printed(&child.finish().text());
        broker.becomes_ready(3_000 - all.len() as u64).await;
        all.extend(numbers(&consume(&broker, &broker.queue, &[])));
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(1..=3_000));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn slow_drain_into_a_pipe_names_prefetch_once() {
    on_every_broker("slow", async |broker: Arc<Broker>| {
        for (flags, notes) in [(&[][..], 1), (&["--prefetch=256"][..], 0)] {
            fill(&broker, &broker.queue, 1..=3).await;
            let mut consume = broker.acemq(["consume", &broker.queue, "--no-management"]);
            let stderr = consume.args(flags).ended().done().stderr;
            assert_eq!(stderr.matches("--prefetch").count(), notes, "{stderr}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn closed_pipe_mid_drain_keeps_unprinted_and_requeues_few() {
    on_every_broker("closed", async |broker: Arc<Broker>| {
        fill(&broker, &broker.queue, 1..=3_000).await;
        let (_, closed) = std::io::pipe().unwrap();
        broker.acemq(["consume", &broker.queue, "--no-management"]).stdout(closed).ended().done();
        broker.becomes_ready(3_000).await;

        let mut child = started(&broker, broker.url());
        drop(child.stdout.take());
        child.finish().done();
        let rest = consume(&broker, &broker.queue, &[]);
        let removed = 3_000 - rest.len();
        // A pipe holds 64 KiB.
        assert!((1..400).contains(&removed), "{removed}");
        let requeued = rest.iter().filter(|message| was_requeued(message)).count();
        assert!(requeued <= removed.max(20) + 20, "{requeued} requeued, {removed} removed");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn lost_connection_mid_drain_resubscribes_and_loses_nothing() {
    on_every_broker("reset", async |broker: Arc<Broker>| {
        fill(&broker, &broker.queue, 1..=3_000).await;
        let proxy = Proxy::in_front_of(broker.url()).await;
        let child = started(&broker, &proxy.url_for(broker.url()));
        proxy.reset();
        let all = BTreeSet::from_iter(printed(&child.finish().done().text()));
        assert_eq!(all, BTreeSet::from_iter(1..=3_000));
        broker.becomes_ready(0).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consume_ends_when_counted_messages_are_purged() {
    on_every_broker("purged", async |broker: Arc<Broker>| {
        fill(&broker, &broker.queue, 1..=3_000).await;
        let child = started(&broker, broker.url());
        let purged = broker.mq.purge_queue(&broker.queue).await.unwrap();
        assert_eq!(printed(&child.finish().done().text()).len() as u64 + purged, 3_000);
        broker.becomes_ready(0).await;
    })
    .await;
}
