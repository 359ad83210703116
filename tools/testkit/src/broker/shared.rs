//! Configured nodes that the tests of a run share, and virtual hosts on them.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use super::{BrokerOptions, BrokerVersion, Node, OwnBroker, install::Install};
use crate::ports::Port;
use crate::run::SharedServer;
use crate::unique;

impl Node {
    /// The node that all tests with these options share. The
    /// first caller starts it, and it runs until the test run ends.
    ///
    /// Use unique names on it. A test that raises an alarm, closes the connections of others or
    /// stops the node needs an [`OwnBroker`].
    ///
    /// # Panics
    ///
    /// As [`OwnBroker::start_with`] does.
    pub async fn shared(options: BrokerOptions) -> Self {
        let install = Install::find(options.version);
        let key = BuildHasherDefault::<DefaultHasher>::new().hash_one(format!("{options:?}"));
        let mut shared = SharedServer::lock(&format!("rabbitmq-{key:x}"));
        let address = match shared.address() {
            Some(address) => address,
            None => {
                let OwnBroker { process, ports, .. } = OwnBroker::start_with(options.clone()).await;
                let [a, b, c, d] = ports.each_ref().map(Port::number);
                let address = format!("{a} {b} {c} {d} {}", process.home().display());
                shared.keep(process, address)
            }
        };
        let mut fields = address.splitn(5, ' ');
        let mut field = || fields.next().expect("four ports and a folder");
        let ports = [(); 4].map(|()| field().parse().expect("a port"));
        Self::new(install, &options, Path::new(field()), ports)
    }

    /// The [shared](Self::shared) node with the management plugin, which hosts every
    /// [`VirtualHost`].
    pub async fn managed(version: BrokerVersion) -> Self {
        Self::shared(BrokerOptions {
            version,
            plugins: vec!["rabbitmq_management"],
            config: "collect_statistics_interval = 500".to_owned(),
            ..BrokerOptions::default()
        })
        .await
    }

    /// Adds a user with a unique name and the password `secret`, and returns the name.
    pub async fn add_user(&self) -> String {
        let name = unique("user");
        self.ctl(&["add_user", &name, "secret"]).await;
        name
    }
}

/// An empty virtual host on a shared node, for a test that needs fixed names, users, policies,
/// limits or the management API. The user `guest` has all permissions in it.
#[derive(Debug)]
pub struct VirtualHost {
    node: Node,
    name: String,
}

impl VirtualHost {
    /// Creates one on [`Node::managed`].
    pub async fn create(version: BrokerVersion) -> Self {
        let host = Self { node: Node::managed(version).await, name: unique("vhost") };
        host.node.ctl(&["add_vhost", &host.name]).await;
        host.ctl(&["set_permissions", "guest", ".*", ".*", ".*"]).await;
        host
    }

    /// The node that hosts it.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its AMQP URL, with the credentials `guest:guest`.
    pub fn url(&self) -> String {
        format!("{}/{}", self.node.url(), self.name)
    }

    /// Its management URL, with the credentials `guest:guest`.
    pub fn management_url(&self) -> String {
        format!("{}/{}", self.node.management_url(), self.name)
    }

    /// Imports the objects of a definitions file into it.
    pub async fn import(&self, definitions: &str) {
        let (bytes, name) = (definitions.as_bytes(), &self.name);
        let import =
            format!(r#"rabbit_definitions:import_raw(list_to_binary({bytes:?}), <<"{name}">>)."#);
        self.node.ctl(&["eval", &import]).await;
    }

    /// Runs [`Node::ctl`] with `-p` and this virtual host.
    pub async fn ctl(&self, arguments: &[&str]) -> String {
        self.node.ctl(&[&["-p", &self.name], arguments].concat()).await
    }
}
