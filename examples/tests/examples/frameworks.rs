//! Runs the framework integration examples.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    process::{Child, ChildStdout, Command, Stdio},
};

use crate::support::example;

/// The web service, which ends with the test.
struct WebShop {
    program: Child,
    address: String,
    said: BufReader<ChildStdout>,
}

impl WebShop {
    fn start() -> Self {
        let mut program = Command::new(example("web_shop"))
            .args(["--listen", "127.0.0.1:0"])
            .stdout(Stdio::piped())
            .spawn()
            .expect("start the web service");
        let mut said = BufReader::new(program.stdout.take().expect("its output"));
        let mut line = String::new();
        said.read_line(&mut line).expect("its address");
        let address = line.trim().strip_prefix("listening on http://").expect("an address");
        let address = address.to_owned();
        Self { program, address, said }
    }

    /// Posts an order and returns the response status.
    fn post(&self, order: &str) -> u16 {
        self.ask("POST /orders", order).0
    }

    /// Gets a path and returns the response status and body.
    fn get(&self, path: &str) -> (u16, String) {
        self.ask(&format!("GET {path}"), "")
    }

    fn ask(&self, what: &str, body: &str) -> (u16, String) {
        let mut connection = TcpStream::connect(&self.address).expect("connect");
        write!(
            connection,
            "{what} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        )
        .expect("ask");
        let mut answer = String::new();
        connection.read_to_string(&mut answer).expect("an answer");
        let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
        let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        (status.unwrap_or_else(|| panic!("no status in {answer:?}")), body.to_owned())
    }

    /// The next line that it prints.
    fn says(&mut self) -> String {
        let mut line = String::new();
        self.said.read_line(&mut line).expect("a line");
        line.trim().to_owned()
    }
}

impl Drop for WebShop {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.program.kill();
        let _ = self.program.wait();
    }
}

#[test]
fn web_order_and_event_commit_together() {
    let mut shop = WebShop::start();
    assert_eq!(shop.post(r#"{"id": "o-1", "item": "a book"}"#), 201);
    assert_eq!(shop.says(), "packing a book for order o-1");
    assert_eq!(shop.post(r#"{"id": "o-1", "item": "a lamp"}"#), 409, "the id is taken");
    assert_eq!(shop.post(r#"{"id": "o-2"}"#), 422, "an item is missing");
    assert_eq!(shop.post(r#"{"id": "o-3", "item": "a chair"}"#), 201);
    // The rejected orders in between were not packed.
    assert_eq!(shop.says(), "packing a chair for order o-3");
}

#[test]
fn web_service_serves_probes_and_shuts_down_cleanly() {
    let mut shop = WebShop::start();
    assert_eq!((shop.get("/ready").0, shop.get("/live").0), (200, 200));
    let (status, health) = shop.get("/health");
    assert_eq!(status, 200, "{health}");
    for component in [
        "connection \"acemq (publishing)\" is up",
        "connection \"acemq (consuming)\" is up",
        "outbox relay \"outbox\" is up",
        "consumer \"shop.packing\" is up",
        "check \"orders\" is up",
    ] {
        assert!(health.contains(component), "{component}: {health}");
    }
    testkit::signal(shop.program.id(), testkit::Signal::TERM);
    let status = shop.program.wait().expect("its end");
    assert!(status.success(), "{status}");
}

#[test]
fn sea_orm_event_commits_or_rolls_back_with_order() {
    let output = Command::new(example("sea_orm_shop")).output().expect("run the example");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {errors}", output.status);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "1 order saved, 1 event published\n");
}
