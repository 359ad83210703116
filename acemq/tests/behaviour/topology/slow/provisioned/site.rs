//! A virtual host with an operator, who provisions it, and a service's user.

use acemq::Client;
use lapin::{
    Connection, ConnectionProperties,
    options::QueueDeclareOptions,
    types::{AMQPValue, FieldTable},
};
use serde_json::{Value, json};
use testkit::{BrokerVersion, VirtualHost};

const PAGE: &str = include_str!("../../../../../../docs/how-to/provisioned.md");

/// The operator's own dead-letter exchange, and the queue that is bound to it.
pub(super) const FAILURES: &str = "amq.fanout";
pub(super) const FAILED: &str = "failed";

pub(super) struct Site {
    pub(super) host: VirtualHost,
    pub(super) operator: Client,
    user: String,
}

impl Site {
    /// The user has the permissions of the manual, for a queue whose name begins with `billing`.
    pub(super) async fn create(version: BrokerVersion, may_configure: bool) -> Self {
        let host = VirtualHost::create(version).await;
        let operator = acemq::connect(host.url()).await.unwrap();
        let site = Self { user: host.node().add_user().await, host, operator };
        let [configure, write, read] = ["Configure", "Write", "Read"].map(|permission| {
            let (_, rest) = PAGE.split_once(&format!("| {permission} | `")).unwrap();
            // A table's cell has to escape the bar.
            rest.split_once('`').unwrap().0.replace("\\|", "|").replace("billing", "billing[^.]*")
        });
        site.grant([if may_configure { &configure } else { "^$" }, &write, &read]).await;
        site
    }

    pub(super) async fn grant(&self, [configure, write, read]: [&str; 3]) {
        self.host.ctl(&["set_permissions", &self.user, configure, write, read]).await;
    }

    pub(super) async fn service(&self) -> Client {
        let url = self.host.url().replace("guest:guest", &format!("{}:secret", self.user));
        acemq::connect(url).await.unwrap()
    }

    /// Applies to the work queue alone.
    pub(super) async fn set_policy(&self, definition: Value) {
        self.host.ctl(&["set_policy", "billing", "^billing[^.]*$", &definition.to_string()]).await;
    }

    /// Imports queues with their arguments, exchanges with their types, and bindings.
    pub(super) async fn import(
        &self,
        queues: &[(String, Value)],
        exchanges: &[(&str, &str)],
        bindings: &[[&str; 3]],
    ) {
        let queues = queues.iter().map(|(name, arguments)| {
            json!({ "name": name, "durable": true, "auto_delete": false, "arguments": arguments })
        });
        let exchanges = exchanges.iter().map(|(name, kind)| {
            json!({ "name": name, "type": kind, "durable": true, "auto_delete": false, "arguments": {} })
        });
        let bindings = bindings.iter().map(|[queue, source, key]| {
            json!({ "destination": queue, "destination_type": "queue", "source": source, "routing_key": key, "arguments": {} })
        });
        let definitions = json!({
            "queues": Vec::from_iter(queues),
            "exchanges": Vec::from_iter(exchanges),
            "bindings": Vec::from_iter(bindings),
        });
        self.host.import(&definitions.to_string()).await;
    }

    /// Declares the queue with lapin.
    pub(super) async fn declare_elsewhere(&self, name: &str, arguments: &Value) {
        let mut table = FieldTable::default();
        for (name, value) in arguments.as_object().unwrap() {
            let value = match value {
                Value::Bool(flag) => AMQPValue::Boolean(*flag),
                Value::String(text) => AMQPValue::LongString(text.as_str().into()),
                _ => AMQPValue::LongInt(value.as_i64().unwrap().try_into().unwrap()),
            };
            table.insert(name.as_str().into(), value);
        }
        let url = self.host.url();
        let lapin = Connection::connect(&url, ConnectionProperties::default()).await.unwrap();
        let channel = lapin.create_channel().await.unwrap();
        let durable = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
        channel.queue_declare(name.into(), durable, table).await.unwrap();
        lapin.close(200, "".into()).await.unwrap();
    }

    /// The errors and warnings about this virtual host in the broker's log, which this flushes.
    pub(super) async fn logged_errors(&self) -> Vec<String> {
        let flush =
            "[catch M:filesync(Id) || #{id := Id, module := M} <- logger:get_handler_config()].";
        self.host.node().ctl(&["eval", flush]).await;
        let log = self.host.node().log();
        let lines =
            log.lines().filter(|line| line.contains(&format!("in vhost '{}'", self.host.name())));
        lines
            .filter(|line| line.contains("[error]") || line.contains("[warning]"))
            .map(str::to_owned)
            .collect()
    }

    pub(super) async fn remove(self) {
        self.operator.close().await.unwrap();
        self.host.node().ctl(&["delete_vhost", self.host.name()]).await;
    }
}
