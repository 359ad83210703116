//! A private PgBouncer.

use std::path::Path;
use std::time::Duration;

use tokio::net::TcpStream;
use url::Url;

use crate::eventually;
use crate::ports::Port;
use crate::process::{Process, server_command};
use crate::shared::missing;

const PROGRAM: &str = "/usr/sbin/pgbouncer";

/// A pooler in front of one PostgreSQL database. Dropping it stops it.
#[derive(Debug)]
pub struct PgBouncer {
    _process: Process,
    port: Port,
}

impl PgBouncer {
    /// Starts it with these lines of configuration.
    ///
    /// # Panics
    ///
    /// When it does not start, or is not installed.
    pub async fn in_front_of(url: &str, settings: &[&str]) -> Self {
        if !Path::new(PROGRAM).exists() {
            missing("PgBouncer", "install the package pgbouncer");
        }
        let (mut process, port) = (Process::new(), Port::lease());
        let url = Url::parse(url).expect("a URL");
        let configuration = format!(
            "[databases]\npooled = host={} port={} dbname={} user={} {}\n[pgbouncer]\n\
             listen_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\nauth_type = any\n{}\n",
            url.host_str().expect("a URL with a host"),
            url.port().unwrap_or(5432),
            url.path().trim_start_matches('/'),
            url.username(),
            url.password().map(|password| format!("password={password}")).unwrap_or_default(),
            port.number(),
            settings.join("\n"),
        );
        let file = process.home().join("pgbouncer.ini");
        std::fs::write(&file, configuration).expect("write the configuration of PgBouncer");
        let mut command = server_command(PROGRAM);
        crate::postgres::run_unprivileged(&mut command, process.home());
        process.start(command.arg(file));
        eventually("PgBouncer listens", Duration::from_secs(60), async || {
            assert!(process.is_running(), "PgBouncer did not start:\n{}", process.output());
            TcpStream::connect(("127.0.0.1", port.number())).await.is_ok()
        })
        .await;
        Self { _process: process, port }
    }

    /// The database, through the pooler.
    pub fn url(&self) -> String {
        format!("postgres://client@127.0.0.1:{}/pooled", self.port.number())
    }
}
