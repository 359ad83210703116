//! The CLI in a pipeline: closed, full and idle pipes.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    process::{Child, Stdio},
    sync::Arc,
    time::Duration,
};

use testkit::eventually;

use crate::{
    broker::{Broker, on_every_broker},
    support::{Finish as _, Run as _, acemq},
};

const PATIENCE: Duration = Duration::from_secs(30);

/// A pipe whose reader has gone.
fn broken() -> io::PipeWriter {
    io::pipe().expect("a pipe").1
}

fn has_ended(child: &mut Child) -> bool {
    child.try_wait().expect("its state").is_some()
}

/// `acemq consume` in the middle of printing the first of five messages to a full pipe.
fn stalled(broker: &Broker) -> Child {
    let lines = format!("\"{}\"\n", "x".repeat(200_000)).repeat(5);
    broker.acemq(["publish", "--queue", &broker.queue, "--lines"]).fed(lines).done();
    let mut consume = broker.acemq(["consume", &broker.queue, "--body-only", "--follow"]);
    let mut consume = consume.spawn().expect("run the program");
    consume.stdout.as_mut().expect("its output").read_exact(&mut [0]).expect("a byte");
    consume
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn publish_completes_with_closed_stdout() {
    on_every_broker("unread", async |broker: Arc<Broker>| {
        let mut publish = broker.acemq(["publish", "--queue", &broker.queue, "--lines", "--json"]);
        publish.stdout(broken()).fed("1\n".repeat(500)).done();
        broker.becomes_ready(500).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn topology_commands_complete_with_closed_stdout() {
    on_every_broker("unread", async |broker: Arc<Broker>| {
        let queue = format!("{} größe 漢", broker.queue);
        let file = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
        fs::write(&file, format!("[[queues]]\nname = '{queue}'\ntype = 'classic'")).unwrap();
        for (doing, code) in [("validate", 5), ("apply", 0), ("validate", 0)] {
            let ended = broker.acemq(["topology", doing]).arg(file.path()).stdout(broken()).ended();
            assert_eq!(ended.code, Some(code), "{doing}: {ended:?}");
        }
        broker.mq.delete_queue(&queue).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn publish_exits_on_failure_with_stdin_open() {
    on_every_broker("open", async |broker: Arc<Broker>| {
        let mut publish = broker.acemq(["publish", "--queue", &testkit::unique("none"), "--lines"]);
        let mut publish = publish.stdin(Stdio::piped()).spawn().unwrap();
        publish.stdin.as_mut().unwrap().write_all(b"1\n").unwrap();
        eventually("it ends", PATIENCE, async || has_ended(&mut publish)).await;
        assert_eq!(publish.finish().code, Some(5));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn second_signal_ends_consume_stuck_on_full_pipe() {
    on_every_broker("full", async |broker: Arc<Broker>| {
        let mut consume = stalled(&broker);
        // Two identical signals may be merged.
        consume.signal("INT");
        consume.signal("TERM");
        eventually("it ends", PATIENCE, async || has_ended(&mut consume)).await;
        assert_eq!(consume.finish().code, Some(130));
        broker.becomes_ready(5).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn sigint_mid_consume_leaves_unprinted_messages() {
    on_every_broker("middle", async |broker: Arc<Broker>| {
        let consume = stalled(&broker);
        consume.signal("INT");
        let printed = consume.finish().done().text().lines().count();
        broker.becomes_ready(5 - printed as u64).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn binary_body_passes_through_pipe_unchanged() {
    on_every_broker("bytes", async |broker: Arc<Broker>| {
        let (queue, body) = (&*broker.queue, b"\xac\x01\x01k-1");
        broker.acemq(["publish", "--queue", queue]).fed(body).done();
        let piped = broker.acemq(["consume", queue, "--body-only"]).ended().done().stdout;
        assert_eq!(piped, body);
        let inspected = acemq(["inspect", "--json"]).fed(piped).done().objects();
        assert_eq!(inspected[0]["layers"][0]["key"], "k-1");
    })
    .await;
}
