//! A third-party client in its own process. The scripts are in `tests/peers`.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

use crate::{consumer::fixture::SOON, support::Broker};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers");

pub(super) struct Peer {
    pub(super) name: &'static str,
    process: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Peer {
    /// pika, kombu and amqplib.
    pub(super) fn all(broker: &Broker) -> Vec<Self> {
        let (python, modules) = (testkit::python(), testkit::node_modules());
        let script = format!("{SCRIPTS}/peer.py");
        let mut node = Command::new("node");
        node.arg(format!("{SCRIPTS}/peer.cjs")).env("NODE_PATH", modules);
        vec![
            Self::start("pika", Command::new(&python).args([&*script, "pika"]), broker),
            Self::start("kombu", Command::new(&python).args([&*script, "kombu"]), broker),
            Self::start("amqplib", &mut node, broker),
        ]
    }

    /// pika alone.
    pub(super) fn pika(broker: &Broker) -> Self {
        let mut python = Command::new(testkit::python());
        Self::start("pika", python.args([&format!("{SCRIPTS}/peer.py"), "pika"]), broker)
    }

    fn start(name: &'static str, command: &mut Command, broker: &Broker) -> Self {
        command.arg(&broker.url).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { name, process, answers }
    }

    pub(super) async fn ask(&mut self, op: &str, mut request: Value) -> Value {
        request["op"] = op.into();
        let input = self.process.stdin.as_mut().unwrap();
        input.write_all(format!("{request}\n").as_bytes()).await.unwrap();
        match timeout(SOON, self.answers.next_line()).await {
            Ok(Ok(Some(answer))) => serde_json::from_str(&answer).unwrap(),
            failed => panic!("{} did not answer {op}: {failed:?}", self.name),
        }
    }

    /// Takes a message, as its decoded `value` and its `properties`.
    pub(super) async fn get(&mut self, queue: &str) -> Value {
        self.ask("get", json!({ "queue": queue })).await
    }
}
