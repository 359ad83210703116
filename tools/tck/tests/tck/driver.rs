//! The driver's process, as the kit's runner sees it.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};

pub(crate) const SOON: Duration = Duration::from_secs(30);

pub(crate) struct Driver {
    process: Child,
    answers: BufReader<ChildStdout>,
    last_id: u64,
}

impl Driver {
    pub(crate) fn start(url: &str) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tck"));
        command.env("ACEMQ_TCK_AMQP_URL", url).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.stderr(Stdio::null()).spawn().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        Self { process, answers, last_id: 0 }
    }

    pub(crate) fn begin(url: &str) -> Self {
        let mut driver = Self::start(url);
        driver.ok("begin", json!({ "case": "OURS-001", "clientName": "tck" }));
        driver
    }

    fn ask(&mut self, op: &str, mut request: Value) -> Value {
        self.last_id += 1;
        (request["id"], request["op"]) = (self.last_id.into(), op.into());
        writeln!(self.process.stdin.as_ref().unwrap(), "{request}").unwrap();
        let mut line = String::new();
        self.answers.read_line(&mut line).unwrap();
        let answer: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(answer["id"], self.last_id);
        answer
    }

    /// The result of an operation that succeeds.
    pub(crate) fn ok(&mut self, op: &str, arguments: Value) -> Value {
        let mut answer = self.ask(op, arguments);
        assert_eq!(answer["ok"], true, "{op}: {answer}");
        answer["result"].take()
    }

    /// The error kind of an operation that fails.
    pub(crate) fn kind(&mut self, op: &str, arguments: Value) -> Value {
        let mut answer = self.ask(op, arguments);
        assert_eq!(answer["ok"], false, "{op}: {answer}");
        answer["error"]["kind"].take()
    }

    /// Waits for these call counts of the handle `h`, and returns its whole tally.
    pub(crate) async fn handled(&mut self, counts: Value) -> Value {
        let mut tally = Value::Null;
        testkit::eventually(&format!("the counts are {counts}"), SOON, async || {
            tally = self.ok("handled", json!({ "handle": "h" }));
            tally["counts"] == counts
        })
        .await;
        tally
    }

    /// Closes standard input, which ends the driver.
    pub(crate) fn finish(mut self) {
        assert!(self.process.wait().unwrap().success());
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
