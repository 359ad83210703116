//! A running `webhooks`, and a client for its routes.

use std::{ops::Range, process::Stdio};

use serde_json::{Value, json};
use testkit::{Signal, eventually};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    process::{Child, Command},
    time::timeout,
};

use super::{Endpoint, SOON};
use crate::support::example;

/// Dropping it sends SIGKILL.
pub(super) struct Replica {
    program: Child,
    address: String,
}

impl Replica {
    /// Returns once it consumes and serves.
    pub(super) async fn start(broker: &str, database: &str, flags: &[&str]) -> Self {
        let mut program = Command::new(example("webhooks"))
            .args(["--listen", "127.0.0.1:0", "--broker", broker, "--database", database])
            .args(flags)
            .env_remove("RUST_LOG")
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("start the service");
        let mut output = BufReader::new(program.stdout.take().expect("its output")).lines();
        let line = timeout(SOON, output.next_line()).await.expect("a start in time");
        let line = line.expect("its output").expect("a line");
        let address = line.strip_prefix("listening on http://").expect("an address").to_owned();
        Self { program, address }
    }

    pub(super) async fn register(&self, id: &str, endpoint: &Endpoint, max_in_flight: usize) {
        let settings = json!({"url": endpoint.url, "max_in_flight": max_in_flight});
        assert_eq!(self.request("PUT", id, &settings).await.0, 204);
    }

    pub(super) async fn register_ordered(&self, id: &str, endpoint: &Endpoint) {
        let settings = json!({"url": endpoint.url, "max_in_flight": 1, "ordered": true});
        assert_eq!(self.request("PUT", id, &settings).await.0, 204);
    }

    pub(super) async fn send(&self, id: &str, events: Range<usize>) {
        let events = json!(Vec::from_iter(events));
        assert_eq!(self.request("POST", &format!("{id}/events"), &events).await.0, 202);
    }

    pub(super) async fn redeliver(&self, id: &str) {
        assert_eq!(self.request("POST", &format!("{id}/redeliver"), &Value::Null).await.0, 202);
    }

    pub(super) async fn status(&self, id: &str) -> Value {
        serde_json::from_str(&self.request("GET", id, &Value::Null).await.1).expect("a status")
    }

    /// Waits until a field of the endpoint's status has this value.
    pub(super) async fn wait_for(&self, id: &str, field: &str, value: impl Into<Value>) {
        let value = value.into();
        let what = format!("{id} has {field} {value}");
        eventually(&what, SOON, async || self.status(id).await[field] == value).await;
    }

    /// Returns the response's status and body. `path` is below `/endpoints/`.
    pub(super) async fn request(&self, method: &str, path: &str, body: &Value) -> (u16, String) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = format!(
            "{method} /endpoints/{path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        let mut stream = TcpStream::connect(&self.address).await.expect("connect");
        stream.write_all(request.as_bytes()).await.expect("send the request");
        let mut response = String::new();
        let read = timeout(SOON, stream.read_to_string(&mut response)).await;
        read.expect("a response in time").expect("a response");
        let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        (status.expect("a status"), body.to_owned())
    }

    /// Sends SIGTERM, and expects it to exit with 0.
    pub(super) async fn shut_down(mut self) {
        testkit::signal(self.program.id().expect("it is running"), Signal::TERM);
        let status = timeout(SOON, self.program.wait()).await.expect("an exit in time");
        assert!(status.expect("its status").success());
    }
}
