//! Stopping the CLI by Ctrl-C, a closed pipe or a timeout.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Stdio},
    sync::Arc,
};

use crate::{
    broker::{Broker, on_every_broker},
    support::{Finish as _, Run as _, acemq, closed_port},
};

/// The next line that it prints.
fn next_line(child: &mut Child) -> String {
    let stdout = child.stdout.as_mut().expect("its standard output");
    let mut line = String::new();
    // Unbuffered, because bytes that are read ahead would be lost.
    BufReader::with_capacity(1, stdout).read_line(&mut line).expect("a line");
    line
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn consume_follow_runs_until_signal() {
    on_every_broker("follow", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        for signal in ["INT", "TERM"] {
            let mut follow =
                broker.acemq(["consume", queue, "--follow", "--body-only"]).spawn().unwrap();
            for body in ["1", "2"] {
                broker.acemq(["publish", "--queue", queue, body]).ended().done();
                assert_eq!(next_line(&mut follow), format!("{body}\n"));
            }
            follow.signal(signal);
            follow.finish().done();
            assert_eq!(broker.ready().await, 0);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn closed_pipe_requeues_unprinted_messages() {
    on_every_broker("head", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        // More than a pipe holds.
        let line =
            |number: u32| format!("{{\"number\": {number}, \"rest\": \"{}\"}}\n", "x".repeat(2000));
        let lines: String = (1..=500).map(line).collect();
        broker.acemq(["publish", "--queue", queue, "--lines"]).fed(lines).done();
        let mut consume =
            broker.acemq(["consume", queue, "--body-only", "--follow"]).spawn().unwrap();
        assert!(next_line(&mut consume).contains("\"number\": 1,"));
        drop(consume.stdout.take());
        let ended = consume.finish();
        assert_eq!((ended.code, &*ended.stderr), (Some(0), ""), "{ended:?}");
        let rest = broker.acemq(["consume", queue, "--json"]).ended().done().objects();
        let mut rest: Vec<_> =
            rest.iter().map(|message| message["body"]["number"].as_u64().unwrap()).collect();
        rest.sort_unstable();
        // At most the pipe's contents are gone. Every other message remains exactly once.
        assert!((1..100).contains(&rest[0]), "{rest:?}");
        assert_eq!(rest, (rest[0]..=500).collect::<Vec<_>>());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn follow_timeout_below_count_exits_6() {
    on_every_broker("bound", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        broker.acemq(["publish", "--queue", queue, "1"]).ended().done();
        let consume =
            ["consume", queue, "--follow", "--count", "2", "--timeout", "1s", "--body-only"];
        let ended = broker.acemq(consume).ended();
        assert_eq!((ended.code, &*ended.text()), (Some(6), "1\n"), "{ended:?}");
        assert!(ended.stderr.contains("timed out after 1 of 2 messages"), "{ended:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn interrupted_publish_exits_130() {
    on_every_broker("halfway", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let mut publish = broker.acemq(["publish", "--queue", queue, "--lines", "--json"]);
        let mut publish = publish.stdin(Stdio::piped()).spawn().unwrap();
        let mut stdin = publish.stdin.take().unwrap();
        stdin.write_all(b"1\n2\n").unwrap();
        for _ in 0..2 {
            assert!(next_line(&mut publish).contains("\"confirmed\":true"));
        }
        publish.signal("INT");
        let ended = publish.finish();
        assert_eq!(ended.code, Some(130), "{ended:?}");
        assert_eq!(broker.ready().await, 2);
        drop(stdin);
    })
    .await;
}

#[test]
fn sigint_interrupts_connect() {
    // Accepts connections but never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("amqp://{}", silent.local_addr().unwrap());
    let consume =
        acemq(["consume", "q", "--url", &url, "--connect-timeout", "1h"]).spawn().unwrap();
    let _accepted = silent.accept().unwrap();
    consume.signal("INT");
    let ended = consume.finish();
    assert_eq!(ended.code, Some(130), "{ended:?}");
    assert!(ended.stderr.contains("interrupted"), "{ended:?}");
}

#[test]
fn unreachable_broker_exits_3() {
    let (closed, _reserved) = closed_port();
    for url in [
        format!("amqp://127.0.0.1:{closed}").as_str(),
        format!("amqps://127.0.0.1:{closed}").as_str(),
        "amqp://no-such-host.invalid",
    ] {
        let ended = acemq(["publish", "--queue", "q", "x", "--url", url]).ended();
        assert_eq!(ended.code, Some(3), "{url}: {ended:?}");
        assert!(ended.stderr.contains("help: "), "{url}: {ended:?}");
    }
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("amqp://{}", silent.local_addr().unwrap());
    let ended = acemq(["consume", "q", "--url", &url, "--connect-timeout", "500ms"]).ended();
    assert_eq!(ended.code, Some(3), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn timeout_mid_consume_exits_0_and_leaves_unprinted() {
    on_every_broker("middle", async |broker: Arc<Broker>| {
        let (queue, mut left) = (&*broker.queue, 1000);
        broker.acemq(["publish", "--queue", queue, "--lines"]).fed("1\n".repeat(left)).done();
        // About every second run has a message in flight at the timeout.
        for _ in 0..6 {
            let consume = ["consume", queue, "--body-only", "--timeout", "40ms"];
            left -= broker.acemq(consume).ended().done().text().lines().count();
        }
        broker.becomes_ready(left as u64).await;
    })
    .await;
}
