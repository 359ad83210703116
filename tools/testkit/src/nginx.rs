//! A private nginx.

use std::{net::SocketAddr, path::Path, time::Duration};

use tokio::net::TcpStream;

use crate::{
    eventually,
    ports::Port,
    process::{Process, server_command},
    shared::missing,
};

const PROGRAM: &str = "/usr/sbin/nginx";

/// A reverse proxy on loopback. Dropping it stops it.
#[derive(Debug)]
pub struct Nginx {
    _process: Process,
    port: Port,
}

impl Nginx {
    /// Starts it with these directives in its `server` block.
    ///
    /// # Panics
    ///
    /// When it does not start, or is not installed.
    pub async fn start(directives: &str) -> Self {
        if !Path::new(PROGRAM).exists() {
            missing("nginx", "install the package nginx");
        }
        let (mut process, port) = (Process::new(), Port::lease());
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let configuration = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}\n\
             http {{ access_log off; {} server {{ listen 127.0.0.1:{}; {directives} }} }}\n",
            temporary.map(|name| format!("{name}_temp_path {name};")).concat(),
            port.number(),
        );
        let file = process.home().join("nginx.conf");
        std::fs::write(&file, configuration).expect("write the configuration of nginx");
        let mut command = server_command(PROGRAM);
        command.arg("-p").arg(process.home()).arg("-c").arg(file);
        process.start(&mut command);
        eventually("nginx listens", Duration::from_secs(60), async || {
            assert!(process.is_running(), "nginx did not start:\n{}", process.output());
            TcpStream::connect(("127.0.0.1", port.number())).await.is_ok()
        })
        .await;
        Self { _process: process, port }
    }

    /// Where it accepts requests.
    pub fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port.number()).into()
    }
}
