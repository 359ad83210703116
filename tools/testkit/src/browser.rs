//! ChromeDriver, through which tests use a headless Chromium.

use std::{
    env,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::net::TcpStream;

use crate::{
    eventually,
    ports::Port,
    process::{Process, server_command},
    shared::missing,
};

/// A WebDriver server of the test's own, which stops when it is dropped.
#[derive(Debug)]
pub struct ChromeDriver {
    process: Process,
    port: Port,
    chromium: PathBuf,
}

impl ChromeDriver {
    /// Starts the `chromedriver` on `PATH`.
    ///
    /// # Panics
    ///
    /// When it does not start, or is missing.
    pub async fn start() -> Self {
        let found = on_path("chromedriver").zip(on_path("chromium"));
        let (driver, chromium) = found.unwrap_or_else(|| {
            missing(
                "Chromium with ChromeDriver",
                "install chromium and chromium-driver, as ./test --ci does",
            )
        });
        let (mut process, port) = (Process::new(), Port::lease());
        let mut command = server_command(driver);
        command.arg(format!("--port={}", port.number()));
        command.env("HOME", process.home()).env("TMPDIR", process.home());
        process.start(&mut command);
        let this = Self { process, port, chromium };
        let listens = async || TcpStream::connect(this.address()).await.is_ok();
        eventually("ChromeDriver listens", Duration::from_secs(120), listens).await;
        this
    }

    /// Where it serves the WebDriver protocol.
    pub fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port.number()).into()
    }

    /// The browser for a session's `goog:chromeOptions`.
    pub fn chromium(&self) -> &Path {
        &self.chromium
    }

    /// The browser's arguments for a session's `goog:chromeOptions`.
    pub fn arguments(&self) -> Vec<String> {
        let fixed = [
            "--headless",
            "--disable-gpu",
            "--disable-quic",
            "--disable-dev-shm-usage",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            // Chromium exits when the pipe closes, so it cannot outlive a killed driver.
            "--remote-debugging-pipe",
        ];
        let mut arguments = Vec::from(fixed.map(str::to_owned));
        arguments
            .push(format!("--user-data-dir={}", self.process.home().join("profile").display()));
        // Chromium refuses to start as root with its sandbox.
        arguments.extend(rustix::process::geteuid().is_root().then(|| "--no-sandbox".to_owned()));
        arguments
    }
}

fn on_path(program: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|it| it.join(program)).find(|it| it.is_file())
}
