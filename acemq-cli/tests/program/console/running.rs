//! A console process, and an operator who uses it over HTTP.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::SocketAddr,
    process::{Child, Command, Stdio},
    sync::Arc,
};

use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use url::Url;

use super::{
    PATIENCE,
    http::{Answer, send},
};
use crate::support::acemq;

pub(super) struct Console {
    pub(super) process: Child,
    pub(super) address: SocketAddr,
    pub(super) token: String,
    pub(super) cookie: String,
    audit_log: Option<String>,
    state: Arc<TempDir>,
}

pub(super) fn command(arguments: &[&str]) -> Command {
    let mut command = acemq(["console", "--json"]);
    command.args(arguments);
    for (flag, usual) in [("--listen", "0"), ("--refresh", "300ms")] {
        if !arguments.contains(&flag) {
            command.args([flag, usual]);
        }
    }
    // A shared broker may have a management API or not.
    if !arguments.contains(&"--management") {
        command.arg("--no-management");
    }
    command
}

impl Console {
    pub(super) async fn start(command: &mut Command) -> Self {
        Self::start_with(command, None).await
    }

    /// `from_file` is the token in its --token-file, which it must not print.
    pub(super) async fn start_with(command: &mut Command, from_file: Option<&str>) -> Self {
        Self::start_in(tempfile::tempdir().expect("a folder").into(), command, from_file).await
    }

    /// Kills it, and starts another with the same default audit log.
    pub(super) async fn restart(mut self, command: &mut Command) -> Self {
        self.kill();
        Self::start_in(Arc::clone(&self.state), command, None).await
    }

    async fn start_in(state: Arc<TempDir>, command: &mut Command, from_file: Option<&str>) -> Self {
        command.env("XDG_STATE_HOME", state.path()).env("TMPDIR", state.path());
        let mut process = command.stderr(Stdio::inherit()).spawn().expect("the console");
        let mut lines = BufReader::new(process.stdout.take().expect("its output")).lines();
        let address = ([127, 0, 0, 1], 0).into();
        let (token, cookie) = Default::default();
        // From here on, a failure kills the process.
        let mut this = Self { process, address, token, cookie, audit_log: None, state };
        let line = timeout(PATIENCE, spawn_blocking(move || lines.next())).await.expect("in time");
        let line = line.expect("a thread").expect("a line").expect("text");
        let said: Value = serde_json::from_str(&line).expect(&line);
        let url = Url::parse(said["url"].as_str().expect("a URL")).expect("a URL");
        this.address = url.socket_addrs(|| None).expect("an address")[0];
        let printed = url.query_pairs().next().map(|(_, token)| token.into_owned());
        this.token = printed.xor(from_file.map(str::to_owned)).expect("one token");
        this.audit_log = said["audit_log"].as_str().map(str::to_owned);
        let query = serde_urlencoded::to_string([("token", &this.token)]).expect("a query");
        let answer = send(this.address, &format!("GET {}?{query}", url.path()), &[], "").await;
        let cookie = answer.header("set-cookie").and_then(|it| it.split(';').next());
        this.cookie = cookie.expect("a cookie").to_owned();
        this
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    pub(super) async fn get(&self, path: &str) -> Answer {
        send(self.address, &format!("GET {path}"), &[("cookie", &self.cookie)], "").await
    }

    /// Loads a page until it contains `text`.
    pub(super) async fn until(&self, path: &str, text: &str) -> Answer {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let answer = self.get(path).await;
            if answer.body.contains(text) {
                return answer;
            }
            assert!(Instant::now() < deadline, "{path} never showed {text:?}: {}", answer.body);
            sleep(std::time::Duration::from_millis(50)).await;
        }
    }

    pub(super) async fn csrf(&self) -> String {
        let page = self.until("/search", "csrf").await;
        format!("csrf={}", page.attributes("value", "")[0])
    }

    pub(super) async fn post(&self, path: &str, fields: &str) -> Answer {
        let body = format!("{}&{fields}", self.csrf().await);
        send(self.address, &format!("POST {path}"), &[("cookie", &self.cookie)], &body).await
    }

    /// Submits a form and returns the path of its preview.
    pub(super) async fn preview(&self, form: &str) -> String {
        let answer = self.post(form, "").await;
        answer.header("location").expect(&answer.body).to_owned()
    }

    /// Confirms a preview and waits for the action to reach `state`.
    pub(super) async fn confirm(&self, action: &str, fields: &str, state: &str) -> Answer {
        assert_eq!(self.post(&format!("{action}/confirm"), fields).await.status, 303);
        self.until(action, &format!("badge {state}")).await
    }

    /// Submits a form, checks the texts of its preview, and confirms it.
    pub(super) async fn carry_out(&self, form: &str, fields: &str, previewed: &[&str]) {
        let answer = self.post(form, fields).await;
        let action = answer.header("location").expect(&answer.body);
        let preview = self.get(action).await.body;
        for text in previewed {
            assert!(preview.contains(text), "no {text:?} in {preview}");
        }
        self.confirm(action, "", "done").await;
    }

    pub(super) fn audit(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.audit_log.as_ref().expect("a log")).expect("the log");
        text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }

    /// `replay started`, `replay done`, …
    pub(super) fn events(&self) -> Vec<String> {
        let event = |it: &Value| format!("{} {}", it["action"], it["event"]).replace('"', "");
        self.audit().iter().map(event).collect()
    }

    pub(super) fn kill(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        self.kill();
    }
}
