//! A broker's topology and messages, captured and restored without acemq.

use std::{collections::BTreeMap, fs, mem, path::Path};

use anyhow::{Context as _, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::StreamExt as _;
use lapin::{
    BasicProperties, Connection, ConnectionProperties, Consumer, ExchangeKind,
    options::{ExchangeDeclareOptions, QueueDeclareOptions},
    types::{AMQPValue, FieldTable},
};
use serde::{Deserialize, Serialize};
use testkit::OwnBroker;
use tokio::time::timeout;

use crate::DEADLINE;

/// A subset of RabbitMQ's definitions format, with messages added.
#[derive(Serialize, Deserialize)]
pub(crate) struct Snapshot {
    exchanges: Vec<Exchange>,
    pub(crate) queues: Vec<Queue>,
    bindings: Vec<Binding>,
}

#[derive(Serialize, Deserialize)]
struct Exchange {
    name: String,
    r#type: String,
    durable: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Queue {
    pub(crate) name: String,
    durable: bool,
    arguments: BTreeMap<String, Argument>,
    /// Properties and base64 body.
    #[serde(default)]
    messages: Vec<(BasicProperties, String)>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Argument {
    Flag(bool),
    Number(i64),
    Text(String),
}

#[derive(Serialize, Deserialize)]
struct Binding {
    source: String,
    destination: String,
    routing_key: String,
}

/// Reads a queue from now on, and holds its messages unacknowledged.
pub(crate) struct Tap {
    queue: &'static str,
    deliveries: Consumer,
    messages: Vec<(BasicProperties, String)>,
    _connection: Connection,
}

impl Tap {
    pub(crate) async fn open(broker: &OwnBroker, queue: &'static str) -> Result<Self> {
        let connection =
            Connection::connect(&broker.url(), ConnectionProperties::default()).await?;
        let channel = connection.create_channel().await?;
        let deliveries = channel
            .basic_consume(queue.into(), "".into(), Default::default(), FieldTable::default())
            .await?;
        Ok(Self { queue, deliveries, messages: Vec::new(), _connection: connection })
    }

    pub(crate) async fn receive(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            self.messages.push(next_message(&mut self.deliveries).await?);
        }
        Ok(())
    }
}

async fn next_message(deliveries: &mut Consumer) -> Result<(BasicProperties, String)> {
    let got = timeout(DEADLINE, deliveries.next()).await?.context("cancelled")??;
    Ok((got.properties, BASE64_STANDARD.encode(got.data)))
}

impl Snapshot {
    pub(crate) fn read(file: &Path) -> Result<Self> {
        Ok(serde_json::from_slice(&fs::read(file)?)?)
    }

    /// Moves the messages of a delay queue, as the broker would when their time there ends.
    pub(crate) fn move_messages(&mut self, from: &str, to: &str) -> Result<()> {
        let messages = mem::take(&mut self.queue(from)?.messages);
        self.queue(to)?.messages.extend(messages);
        Ok(())
    }

    pub(crate) fn add(&mut self, tap: &mut Tap) -> Result<()> {
        self.queue(tap.queue)?.messages.append(&mut tap.messages);
        Ok(())
    }

    /// Changes a header of the messages that have it, and whose body begins with `start`.
    pub(crate) fn replace_header(
        &mut self,
        start: &[u8],
        name: &str,
        value: &AMQPValue,
    ) -> Result<()> {
        for (properties, body) in self.queues.iter_mut().flat_map(|queue| &mut queue.messages) {
            let mut headers = properties.headers().clone().unwrap_or_default();
            if BASE64_STANDARD.decode(body)?.starts_with(start) && headers.contains_key(name) {
                headers.insert(name.into(), value.clone());
                *properties = mem::take(properties).with_headers(headers);
            }
        }
        Ok(())
    }

    fn queue(&mut self, name: &str) -> Result<&mut Queue> {
        self.queues
            .iter_mut()
            .find(|queue| queue.name == name)
            .with_context(|| format!("no {name}"))
    }

    pub(crate) async fn capture(broker: &OwnBroker) -> Result<Self> {
        let mut snapshot: Self =
            serde_json::from_str(&broker.ctl(&["export_definitions", "-"]).await)?;
        snapshot.queues.sort_by(|one, other| one.name.cmp(&other.name));
        let connection =
            Connection::connect(&broker.url(), ConnectionProperties::default()).await?;
        let channel = connection.create_channel().await?;
        for Queue { name, messages, .. } in &mut snapshot.queues {
            let name = || name.as_str().into();
            let passive = QueueDeclareOptions { passive: true, ..Default::default() };
            let queue = channel.queue_declare(name(), passive, FieldTable::default()).await?;
            // A quorum queue with a single active consumer refuses `basic.get`.
            let mut deliveries = channel
                .basic_consume(name(), "".into(), Default::default(), FieldTable::default())
                .await?;
            for _ in 0..queue.message_count() {
                messages.push(next_message(&mut deliveries).await?);
            }
        }
        Ok(snapshot)
    }

    pub(crate) async fn declare(&self, url: &str) -> Result<()> {
        let connection = Connection::connect(url, ConnectionProperties::default()).await?;
        let channel = connection.create_channel().await?;
        for Exchange { name, r#type, durable } in &self.exchanges {
            let kind = ExchangeKind::Custom(r#type.clone());
            let options = ExchangeDeclareOptions { durable: *durable, ..Default::default() };
            channel
                .exchange_declare(name.as_str().into(), kind, options, FieldTable::default())
                .await?;
        }
        for queue in &self.queues {
            let mut arguments = FieldTable::default();
            for (name, value) in &queue.arguments {
                let value = match value {
                    Argument::Flag(flag) => AMQPValue::Boolean(*flag),
                    Argument::Number(number) => AMQPValue::LongLongInt(*number),
                    Argument::Text(text) => AMQPValue::LongString(text.as_str().into()),
                };
                arguments.insert(name.as_str().into(), value);
            }
            let options = QueueDeclareOptions { durable: queue.durable, ..Default::default() };
            channel.queue_declare(queue.name.as_str().into(), options, arguments).await?;
        }
        for Binding { source, destination, routing_key } in &self.bindings {
            let [queue, exchange, key] =
                [destination, source, routing_key].map(|it| it.as_str().into());
            channel
                .queue_bind(queue, exchange, key, Default::default(), FieldTable::default())
                .await?;
        }
        Ok(())
    }

    pub(crate) async fn publish(&self, url: &str) -> Result<()> {
        let connection = Connection::connect(url, ConnectionProperties::default()).await?;
        let channel = connection.create_channel().await?;
        channel.confirm_select(Default::default()).await?;
        for Queue { name, messages, .. } in &self.queues {
            for (properties, body) in messages {
                let (key, body) = (name.as_str().into(), BASE64_STANDARD.decode(body)?);
                let sent = channel.basic_publish(
                    "".into(),
                    key,
                    Default::default(),
                    &body,
                    properties.clone(),
                );
                ensure!(sent.await?.await?.is_ack(), "{name} rejected a message");
            }
        }
        Ok(())
    }
}
