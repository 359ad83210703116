//! Private RabbitMQ nodes.

mod certificates;
mod ctl;
mod host;
mod install;
mod node;
mod shared;
mod version;

use std::fs;
use std::net::Ipv4Addr;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

pub use self::certificates::{Authority, Identity, TlsFiles};
pub use self::host::{Host, faketime, namespaces_and_faketime};
use self::install::Install;
pub use self::node::Node;
pub use self::shared::VirtualHost;
pub use self::version::is_rabbitmq_4_3;
use crate::ports::Port;
use crate::process::Process;
use crate::unique;

/// Generous, for a machine whose cores are all compiling.
const START: Duration = Duration::from_secs(90);
const STOP: Duration = Duration::from_secs(60);
const COOKIE: &str = ".erlang.cookie";

/// RabbitMQ 3 compiles every module of every application to look for boot steps, which is a third
/// of its boot time. Erlang's own have none, so these applications are loaded with an empty list
/// of modules. Their code is still loaded on demand.
const LOAD_ON_DEMAND: &str = r#"-eval "[
    application:load({application, Name, lists:keystore(modules, 1, Keys, {modules, []})})
    || Name <- [asn1, compiler, inets, public_key, runtime_tools, ssl, syntax_tools, tools, xmerl],
    {ok, [{_, _, Keys}]} <- [file:consult(code:where_is_file(lists:concat([Name, '.app'])))]]""#;

/// The configuration of an [`OwnBroker`] or a [shared](Node::shared) node.
#[derive(Clone, Debug, Default)]
pub struct BrokerOptions {
    /// Which RabbitMQ runs.
    pub version: BrokerVersion,
    /// Lines of `rabbitmq.conf` to add.
    pub config: String,
    /// Adds a TLS listener, with a certificate for `localhost` and `127.0.0.1` from a new CA
    /// ([`Node::ca_file`]).
    pub tls: bool,
    /// Adds a TLS listener with these certificates instead.
    pub tls_files: Option<TlsFiles>,
    /// The enabled plugins. `rabbitmq_management` listens at [`Node::management_url`], and uses TLS
    /// if the broker does.
    pub plugins: Vec<&'static str>,
    /// The network namespace that it runs in, without TLS.
    pub host: Option<Host>,
    /// Runs one Erlang scheduler per core, as in production, instead of a single one.
    /// Races inside the broker need this to show.
    pub all_schedulers: bool,
}

/// Which RabbitMQ an [`OwnBroker`] runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BrokerVersion {
    /// The distribution's, 3.x on Debian 12.
    #[default]
    V3,
    /// 4.x, in the conda environment that `ACEMQ_TEST_RABBITMQ4_ROOT` names.
    V4,
}

/// A private RabbitMQ node with dedicated ports, data, cookie and name. A test may stop, kill,
/// pause or block it. Dropping it kills the node and deletes its data.
///
/// The user is `guest` with password `guest`, the virtual host `/`.
#[derive(Debug)]
pub struct OwnBroker {
    node: Node,
    process: Process,
    ports: [Port; 4],
}

impl Deref for OwnBroker {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl OwnBroker {
    /// Starts a broker with the default options.
    ///
    /// # Panics
    ///
    /// When it does not start, or is not installed.
    pub async fn start() -> Self {
        Self::start_with(BrokerOptions::default()).await
    }

    /// Starts a broker.
    ///
    /// # Panics
    ///
    /// When it does not start, or is not installed.
    pub async fn start_with(options: BrokerOptions) -> Self {
        let mut broker = Self::prepared(options);
        broker.run().await;
        broker
    }

    /// Starts a cluster on the loopback interface.
    ///
    /// # Panics
    ///
    /// When a node does not start or join.
    pub async fn start_cluster(options: BrokerOptions, size: usize) -> Vec<Self> {
        let mut nodes = vec![Self::start_with(options.clone()).await];
        while nodes.len() < size {
            let mut node = Self::prepared(options.clone());
            let cookie = node.folder().join(COOKIE);
            fs::remove_file(&cookie).expect("remove the node's own cookie");
            fs::copy(nodes[0].folder().join(COOKIE), cookie).expect("share the cookie");
            let peers = host::cluster_formation(&nodes[0].name, &node.name).join("\n");
            let configuration = node.configuration(&format!("{}\n{peers}", options.config));
            write(&node.folder().join("rabbitmq.conf"), &configuration);
            node.run().await;
            nodes.push(node);
        }
        // A node that fails to join starts alone.
        let members = nodes[0].ctl(&["eval", "length(rabbit_nodes:all())."]).await;
        assert_eq!(members.trim(), size.to_string(), "a node has not joined");
        nodes
    }

    fn prepared(options: BrokerOptions) -> Self {
        let install = Install::find(options.version);
        let (process, ports) = (Process::new(), [(); 4].map(|()| Port::lease()));
        if options.host.is_some() {
            host::mount_disk(process.home());
        }
        let node = Node::new(install, &options, process.home(), ports.each_ref().map(Port::number));
        let own = || Authority::new("acemq test authority").files();
        let tls_files = options.tls_files.or_else(|| options.tls.then(own));
        let broker = Self { node, process, ports };
        broker.prepare(&options.config, tls_files.as_ref(), &options.plugins);
        broker
    }

    /// Shuts the node down gracefully, keeping its data and ports.
    ///
    /// # Panics
    ///
    /// When the node does not exit, or was not running.
    pub async fn stop(&mut self) {
        self.process.stop(Signal::TERM, STOP).await;
    }

    /// Restarts the node with the same ports and data. A running node is shut down gracefully
    /// first.
    ///
    /// # Panics
    ///
    /// When it does not start.
    pub async fn restart(&mut self) {
        if self.process.is_running() {
            self.stop().await;
        }
        self.run().await;
    }

    /// Flushes declarations to disk. A node that is killed right after a declaration forgets the
    /// queue, or restarts with a quorum queue that never elects a leader (seen on 3.10).
    ///
    /// # Panics
    ///
    /// When it does not run.
    pub async fn sync_declarations(&self) {
        self.ctl(&["eval", "mnesia:sync_log(), [dets:sync(Table) || Table <- dets:all()]."]).await;
    }

    /// Sends `SIGKILL`, keeping the data and ports.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Sends `SIGSTOP`. Connections stay open, but the node does not respond.
    pub fn pause(&self) {
        self.process.pause();
    }

    /// Resumes the node after [`pause`](Self::pause).
    pub fn resume(&self) {
        self.process.resume();
    }

    /// Writes the configuration files.
    fn prepare(&self, extra: &str, tls: Option<&TlsFiles>, plugins: &[&str]) {
        let home = self.folder();
        self.install.link_needed_plugins(home, plugins);
        if let Some(files) = tls {
            certificates::write(home, files);
        }
        write(&home.join("rabbitmq.conf"), &self.configuration(extra));
        write(&home.join("environment"), "");
        write(&home.join("plugins"), &format!("[{}].", plugins.join(",")));
        let cookie = home.join(COOKIE);
        let secret = if self.host.is_some() { host::COOKIE.to_owned() } else { unique("cookie") };
        write(&cookie, &secret);
        fs::set_permissions(&cookie, fs::Permissions::from_mode(0o400)).expect("guard the cookie");
    }

    fn configuration(&self, extra: &str) -> String {
        let home = self.folder();
        let mut lines = vec![format!("listeners.tcp.1 = {}:{}", self.address(), self.amqp)];
        lines.extend(self.host.iter().flat_map(Host::configuration));
        let file = |name| home.join(name).display().to_string();
        if let Some(port) = &self.management {
            let kind = if self.amqps.is_some() { "ssl" } else { "tcp" };
            lines.push(format!("management.{kind}.ip = {}", self.address()));
            lines.push(format!("management.{kind}.port = {port}"));
            if self.amqps.is_some() {
                lines
                    .push(format!("management.ssl.certfile = {}", file(certificates::CERTIFICATE)));
                lines.push(format!("management.ssl.keyfile = {}", file(certificates::KEY)));
            }
        }
        if let Some(port) = &self.amqps {
            lines.extend([
                format!("listeners.ssl.1 = 127.0.0.1:{port}"),
                format!("ssl_options.cacertfile = {}", file(certificates::AUTHORITY)),
                format!("ssl_options.certfile = {}", file(certificates::CERTIFICATE)),
                format!("ssl_options.keyfile = {}", file(certificates::KEY)),
            ]);
        }
        // A nearly full disk would block publishers, and some machines do not report their memory
        // size.
        let defaults = [
            ("disk_free_limit.absolute", "1MB"),
            ("total_memory_available_override_value", "4GB"),
            ("log.console", "false"),
            ("log.file.level", "info"),
        ];
        let tls =
            [("ssl_options.verify", "verify_none"), ("ssl_options.fail_if_no_peer_cert", "false")];
        let tls = tls.into_iter().filter(|_| self.amqps.is_some());
        for (key, value) in defaults.into_iter().chain(tls) {
            if !extra.contains(key) {
                lines.push(format!("{key} = {value}"));
            }
        }
        lines.push(extra.to_owned());
        lines.join("\n") + "\n"
    }

    async fn run(&mut self) {
        let home = self.folder();
        let mut command = self.command(&home.join("server/sbin/rabbitmq-server"));
        // Unlike ERL_FLAGS, these come before the flag that boots RabbitMQ.
        self.process.start(command.env("ERL_AFLAGS", LOAD_ON_DEMAND));
        let end = Instant::now() + START;
        while !self.answers().await {
            assert!(
                self.process.is_running() && Instant::now() < end,
                "RabbitMQ did not start:\n{}\n{}",
                self.process.output(),
                self.log()
            );
            sleep(Duration::from_millis(50)).await;
        }
        // A node listens before it has finished booting. Until then, management answers 500.
        self.ctl(&["await_startup"]).await;
    }

    async fn answers(&self) -> bool {
        if !greets(self.address(), self.amqp).await {
            return false;
        }
        for port in self.amqps.iter().chain(&self.management) {
            if TcpStream::connect((self.address(), *port)).await.is_err() {
                return false;
            }
        }
        true
    }
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|error| panic!("write {}: {error}", path.display()));
}

/// Whether the broker starts the AMQP handshake. It accepts TCP connections slightly earlier.
async fn greets(address: Ipv4Addr, port: u16) -> bool {
    let greeting = async {
        let mut stream = TcpStream::connect((address, port)).await?;
        stream.write_all(b"AMQP\0\0\x09\x01").await?;
        stream.read_u8().await
    };
    // `connection.start` is a method frame, type 1.
    matches!(timeout(Duration::from_secs(5), greeting).await, Ok(Ok(1)))
}
