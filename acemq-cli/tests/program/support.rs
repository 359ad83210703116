//! Running the CLI.

use std::{
    io::Write as _,
    process::{Child, Command, Stdio},
};

use serde_json::Value;
use tokio::net::TcpSocket;

/// The CLI, without any inherited variable that it would read.
pub(crate) fn acemq<const N: usize>(arguments: [&str; N]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_acemq"));
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    for name in [
        "ACEMQ_URL",
        "ACEMQ_PASSWORD",
        "ACEMQ_MANAGEMENT_URL",
        "ACEMQ_DATABASE_URL",
        "DATABASE_URL",
        "ACEMQ_CONFIG",
        "ACEMQ_LOG",
        "ACEMQ_ENV",
        "CLICOLOR",
        "CLICOLOR_FORCE",
        "NO_COLOR",
        "XDG_CONFIG_HOME",
    ] {
        command.env_remove(name);
    }
    command.env("HOME", "/nonexistent").env("COLUMNS", "100");
    command
}

/// A local port that refuses connections, and the socket that keeps others from listening on it.
pub(crate) fn closed_port() -> (u16, TcpSocket) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    (socket.local_addr().expect("its address").port(), socket)
}

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Ended {
    #[track_caller]
    pub(crate) fn done(self) -> Self {
        assert_eq!(self.code, Some(0), "{}{}", self.text(), self.stderr);
        self
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.stdout.clone()).expect("text on standard output")
    }

    /// Its lines as JSON.
    #[track_caller]
    pub(crate) fn objects(&self) -> Vec<Value> {
        let text = self.text();
        text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }
}

pub(crate) trait Run {
    /// Runs it to completion.
    fn ended(&mut self) -> Ended;

    /// Runs it with that on standard input.
    fn fed(&mut self, input: impl AsRef<[u8]> + Send) -> Ended;
}

impl Run for Command {
    fn ended(&mut self) -> Ended {
        self.spawn().expect("run the program").finish()
    }

    fn fed(&mut self, input: impl AsRef<[u8]> + Send) -> Ended {
        let mut child = self.stdin(Stdio::piped()).spawn().expect("run the program");
        let mut stdin = child.stdin.take().expect("its standard input");
        std::thread::scope(|scope| {
            // It may exit before it has read everything.
            scope.spawn(move || stdin.write_all(input.as_ref()).ok());
            child.finish()
        })
    }
}

pub(crate) trait Finish {
    /// Waits for a running process to exit.
    fn finish(self) -> Ended;

    /// Sends a signal, by its name.
    fn signal(&self, name: &str);
}

impl Finish for Child {
    fn finish(self) -> Ended {
        let output = self.wait_with_output().expect("the end of the program");
        Ended {
            code: output.status.code(),
            stdout: output.stdout,
            stderr: String::from_utf8(output.stderr).expect("text on standard error"),
        }
    }

    fn signal(&self, name: &str) {
        let sent = Command::new("kill").args(["-s", name, &self.id().to_string()]).status();
        assert!(sent.expect("run kill").success());
    }
}
