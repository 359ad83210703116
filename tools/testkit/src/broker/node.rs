//! The addresses and environment of a RabbitMQ node.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{BrokerOptions, Host, certificates, install::Install};
use crate::process::server_command;

/// Several nodes share the machine: each has one scheduler, which does not spin while it waits.
const ONE_SCHEDULER: &str = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none";
const ON_LOOPBACK: &str = "-kernel inet_dist_use_interface {127,0,0,1}";
/// A quorum queue repeats a dead letter that was not confirmed, by default after three minutes.
const REPEATS_SOON: &str = "-rabbit dead_letter_worker_publisher_confirm_timeout 5000";

/// A running RabbitMQ node: an [`OwnBroker`](super::OwnBroker) or a [shared](Self::shared) one.
#[derive(Debug)]
pub struct Node {
    pub(super) install: Install,
    pub(super) host: Option<Host>,
    pub(super) amqp: u16,
    pub(super) amqps: Option<u16>,
    pub(super) management: Option<u16>,
    pub(super) distribution: u16,
    folder: PathBuf,
    pub(super) name: String,
    scheduler_flags: &'static str,
}

impl Node {
    pub(super) fn new(
        install: Install,
        options: &BrokerOptions,
        folder: &Path,
        [amqp, amqps, management, distribution]: [u16; 4],
    ) -> Self {
        let host = options.host.clone();
        let unique = folder.file_name().expect("a node's folder has a name").display();
        Self {
            name: host.as_ref().map_or_else(|| format!("{unique}@localhost"), Host::node),
            install,
            host,
            amqp,
            amqps: (options.tls || options.tls_files.is_some()).then_some(amqps),
            management: options.plugins.contains(&"rabbitmq_management").then_some(management),
            distribution,
            folder: folder.to_owned(),
            scheduler_flags: if options.all_schedulers { "" } else { ONE_SCHEDULER },
        }
    }

    /// The AMQP URL, with credentials.
    pub fn url(&self) -> String {
        format!("amqp://guest:guest@{}:{}", self.address(), self.amqp)
    }

    /// The directory of its data and log.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The AMQPS URL, with credentials.
    ///
    /// # Panics
    ///
    /// When it was started without TLS.
    pub fn tls_url(&self) -> String {
        let port = self.amqps.expect("BrokerOptions::tls is off");
        format!("amqps://guest:guest@localhost:{port}")
    }

    /// The management URL, with credentials.
    ///
    /// # Panics
    ///
    /// When it was started without the plugin `rabbitmq_management`.
    pub fn management_url(&self) -> String {
        let port = self.management.expect("BrokerOptions::plugins is without it");
        match self.amqps {
            Some(_) => format!("https://guest:guest@localhost:{port}"),
            None => format!("http://guest:guest@{}:{port}", self.address()),
        }
    }

    /// The PEM file of the CA that signed the broker's certificate.
    pub fn ca_file(&self) -> PathBuf {
        self.folder().join(certificates::AUTHORITY)
    }

    /// The broker's log, for assertions and for the message of a failure.
    pub fn log(&self) -> String {
        let path = self.folder().join("log").join(format!("{}.log", self.name));
        fs::read_to_string(path).unwrap_or_default()
    }

    pub(super) fn address(&self) -> Ipv4Addr {
        self.host.as_ref().map_or(Ipv4Addr::LOCALHOST, |host| host.address)
    }

    /// One of RabbitMQ's programs, on the node's host and with its environment.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = server_command(program);
        if let Some(host) = &self.host {
            command = host.enter(&command);
        }
        self.set_environment(&mut command);
        if self.host.is_some() {
            command
                .env_remove("ERL_EPMD_ADDRESS")
                .env("ERL_FLAGS", self.scheduler_flags)
                .env("RABBITMQ_CTL_ERL_ARGS", ONE_SCHEDULER)
                .env("RABBITMQ_USE_LONGNAME", "true");
        }
        command
    }

    fn set_environment(&self, command: &mut Command) {
        let home = self.folder();
        command
            .env_clear()
            .env("PATH", &self.install.path)
            .env("LANG", "C.UTF-8")
            // The Erlang cookie is read from here.
            .env("HOME", home)
            // With this set, the start script execs the server, so signals reach it.
            .env("detached", "true")
            .env("ERL_EPMD_ADDRESS", "127.0.0.1")
            .env("ERL_FLAGS", [self.scheduler_flags, ON_LOOPBACK, REPEATS_SOON].join(" "))
            // The rabbitmqctl of 4.2 overwrites ERL_FLAGS.
            .env("RABBITMQ_CTL_ERL_ARGS", [ONE_SCHEDULER, ON_LOOPBACK].join(" "))
            .env("RABBITMQ_SCHEDULER_BIND_TYPE", "u")
            // Overrides the distribution's settings.
            .env("RABBITMQ_CONF_ENV_FILE", home.join("environment"))
            .env("RABBITMQ_ADVANCED_CONFIG_FILE", home.join("advanced.config"))
            .env("RABBITMQ_CONFIG_FILE", home.join("rabbitmq"))
            .env("RABBITMQ_CONFIG_FILES", home.join("conf.d/*.conf"))
            .env("RABBITMQ_DIST_PORT", self.distribution.to_string())
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", home.join("plugins"))
            .env("RABBITMQ_LOG_BASE", home.join("log"))
            .env("RABBITMQ_MNESIA_BASE", home.join("data"))
            .env("RABBITMQ_NODENAME", &self.name)
            .env("RABBITMQ_SCRIPTS_DIR", home.join("server/sbin"));
    }
}
