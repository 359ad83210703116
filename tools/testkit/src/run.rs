//! Servers that the first test starts and the rest of the run shares, across processes.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::LazyLock;

use rustix::process::{Pid, getpid, getppid};
use uuid::Uuid;

use crate::process::Process;
use crate::shared::variable;

/// The ID of the run, and the process whose exit ends it. That is cargo-nextest, which starts a
/// process per test, or else this test binary.
static RUN: LazyLock<(String, Pid)> = LazyLock::new(|| match variable("NEXTEST_RUN_ID") {
    Some(id) => (id, getppid().expect("nextest is the parent process")),
    None => (Uuid::new_v4().to_string(), getpid()),
});

/// An exclusive lock on the file that holds a shared server's address.
pub(crate) struct SharedServer {
    path: PathBuf,
    file: File,
}

impl SharedServer {
    /// Blocks while another test is starting the server `name`.
    pub(crate) fn lock(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("acemq-test-{}-{name}", RUN.0));
        let file = File::options().create(true).read(true).append(true).open(&path);
        let file = file.expect("open the file of a shared server");
        file.lock().expect("lock the file of a shared server");
        Self { path, file }
    }

    /// The address given to [`keep`](Self::keep), or `None` if the caller must start the server.
    pub(crate) fn address(&self) -> Option<String> {
        let address = io::read_to_string(&self.file).expect("read the file of a shared server");
        (!address.is_empty()).then_some(address)
    }

    /// Keeps `server` running until the run ends, and returns its `address`.
    pub(crate) fn keep(&mut self, server: Process, address: String) -> String {
        server.detach(RUN.1, &self.path);
        self.file.write_all(address.as_bytes()).expect("write the file of a shared server");
        address
    }
}
