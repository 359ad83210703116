//! A private H2 server.

use std::path::Path;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::eventually;
use crate::ports::Port;
use crate::process::{Process, server_command};
use crate::shared::missing;

const JAR: &str = "/usr/share/java/h2.jar";

/// H2 on loopback, with PostgreSQL's wire protocol and one database on disk. Dropping it stops it.
#[derive(Debug)]
pub struct OwnH2 {
    process: Process,
    port: Port,
}

impl OwnH2 {
    /// Starts it.
    ///
    /// # Panics
    ///
    /// When it does not start, or is not installed.
    pub async fn start() -> Self {
        if !Path::new(JAR).exists() {
            missing("H2", "install the package libh2-java, and Java");
        }
        let mut server = Self { process: Process::new(), port: Port::lease() };
        server.restart().await;
        server
    }

    /// The database, which the first connection creates.
    pub fn url(&self) -> String {
        format!("postgres://sa:sa@127.0.0.1:{}/shop", self.port.number())
    }

    /// Kills the server with SIGKILL, and starts it on the same files and port.
    ///
    /// # Panics
    ///
    /// When it does not start.
    pub async fn restart(&mut self) {
        let Self { process, port } = self;
        process.kill();
        let mut command = server_command("java");
        // The first two suit a short run.
        command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dh2.bindAddress=127.0.0.1"]);
        command.args(["-cp", JAR, "org.h2.tools.Server", "-ifNotExists", "-pg", "-pgPort"]);
        command.arg(port.number().to_string()).arg("-baseDir").arg(process.home());
        process.start(&mut command);
        eventually("H2 listens", Duration::from_secs(60), async || {
            assert!(process.is_running(), "H2 did not start:\n{}", process.output());
            TcpStream::connect(("127.0.0.1", port.number())).await.is_ok()
        })
        .await;
    }
}
