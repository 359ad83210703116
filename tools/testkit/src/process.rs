//! A server process and its temporary directory. Neither outlives the test run.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::shared::variable;

/// Sends a signal to a process that the test started.
///
/// # Panics
///
/// When there is no such process.
pub fn signal(id: u32, signal: Signal) {
    let id = i32::try_from(id).ok().and_then(Pid::from_raw).expect("the id of a process");
    kill_process(id, signal).expect("signal a process");
}

/// A command that runs a server in a new session.
///
/// Ctrl-C then reaches only the tests, which end the server. Linux also shares CPU time between
/// sessions first, so a server starts in seconds however many tests are busy.
pub(crate) fn server_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setsid");
    command.arg(program);
    command
}

/// Kills the server and removes its folder once the test process is gone, even if that was killed.
///
/// Each line of input replaces the server's process ID. A shared server's line also has the
/// process that it may live as long as, and a file to remove with it.
const WATCHDOG: &str = r#"
    trap "" HUP INT TERM
    while read -r a b c; do process=$a owner=$b file=$c; done
    while [ -n "$owner" ] && kill -0 "$owner"; do sleep 0.5; done
    if [ -n "$process" ]; then kill -9 "$process" && sleep 0.5; fi
    rm -rf "$1" ${file:+"$file"}
"#;

/// One server: its folder, and its process while it runs.
#[derive(Debug)]
pub(crate) struct Process {
    home: TempDir,
    child: Option<Child>,
    watchdog: Child,
}

impl Process {
    /// Creates the directory; nothing runs yet.
    pub(crate) fn new() -> Self {
        assert!(
            variable("ACEMQ_TEST_NO_SERVERS").is_none(),
            "this tier starts no private server: mark the test with #[ignore = \"needs …\"], \
             exclude it from the default profile of .config/nextest.toml, \
             and run it with ./test --all NAME"
        );
        let home = tempfile::Builder::new()
            .prefix("acemq-test-")
            .tempdir()
            .expect("make a server's folder");
        let watchdog = Command::new("sh")
            .args(["-c", WATCHDOG, "watchdog"])
            .arg(home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .expect("start a server's watchdog");
        Self { home, child: None, watchdog }
    }

    /// The server's folder.
    pub(crate) fn home(&self) -> &Path {
        self.home.path()
    }

    /// Runs a [`server_command`], which must become the server and not fork it off.
    pub(crate) fn start(&mut self, command: &mut Command) {
        assert!(self.child.is_none(), "the server runs already");
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.home().join("output"))
            .expect("open a server's output");
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("share a server's output"))
            .stderr(log)
            .spawn()
            .unwrap_or_else(|error| panic!("start {command:?}: {error}"));
        self.notify_watchdog(&child.id().to_string());
        self.child = Some(child);
    }

    /// Leaves the server running until the process `owner` exits. `file` is removed with it.
    pub(crate) fn detach(mut self, owner: Pid, file: &Path) {
        let [server, owner] = [self.id(), owner].map(Pid::as_raw_nonzero);
        self.notify_watchdog(&format!("{server} {owner} {}", file.display()));
        std::mem::forget(self);
    }

    /// Sends `signal`.
    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.id(), signal).expect("signal a server");
    }

    /// Stops every thread of the server until it is resumed.
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
        // The threads of a busy machine take a moment to stop; until then they answer.
        waitpid(Some(self.id()), WaitOptions::UNTRACED).expect("wait for a server to pause");
    }

    /// Resumes the server after [`pause`](Self::pause).
    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Whether the server runs; it may have ended by itself.
    pub(crate) fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Sends `signal` and waits for the server to exit.
    pub(crate) async fn stop(&mut self, signal: Signal, within: Duration) {
        self.signal(signal);
        let end = Instant::now() + within;
        while self.is_running() {
            assert!(
                Instant::now() < end,
                "the server did not stop in {within:?}:\n{}",
                self.output()
            );
            sleep(Duration::from_millis(10)).await;
        }
        self.forget();
    }

    /// Kills the server, whether it is running, paused or stopped.
    pub(crate) fn kill(&mut self) {
        if let Some(child) = &mut self.child {
            child.kill().ok();
            child.wait().ok();
        }
        self.forget();
    }

    /// The last lines of the server's output, for failure messages.
    pub(crate) fn output(&self) -> String {
        let output = std::fs::read(self.home().join("output")).unwrap_or_default();
        let text = String::from_utf8_lossy(&output);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    fn id(&self) -> Pid {
        Pid::from_child(self.child.as_ref().expect("the server is stopped"))
    }

    fn forget(&mut self) {
        self.child = None;
        self.notify_watchdog("");
    }

    fn notify_watchdog(&mut self, line: &str) {
        if let Some(input) = &mut self.watchdog.stdin {
            writeln!(input, "{line}").ok();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        // `TempDir` deletes the directory, so the watchdog is not needed.
        self.watchdog.kill().ok();
        self.watchdog.wait().ok();
    }
}
