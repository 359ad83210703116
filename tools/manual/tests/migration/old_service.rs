//! The service before its move, and its peers, on lapin alone.

use anyhow::{Context as _, Result, ensure};
use futures_util::StreamExt as _;
use lapin::{
    BasicProperties, Channel, Connection, ConnectionProperties, ExchangeKind,
    message::Delivery,
    options::{BasicGetOptions, BasicRejectOptions, ExchangeDeclareOptions, QueueDeclareOptions},
    types::{AMQPValue, FieldTable},
};
use sqlx::SqlitePool;
use tokio::task::JoinHandle;

pub(super) struct Peer {
    connection: Connection,
    channel: Channel,
}

impl Peer {
    /// Connects and declares the topology.
    pub(super) async fn start(url: &str) -> Result<Self> {
        let connection = Connection::connect(url, ConnectionProperties::default()).await?;
        let channel = connection.create_channel().await?;
        channel.confirm_select(Default::default()).await?;
        let peer = Self { connection, channel };
        let dead_letters_to =
            |exchange: &str| ("x-dead-letter-exchange", AMQPValue::LongString(exchange.into()));
        let ttl = ("x-message-ttl", AMQPValue::LongInt(1_000));
        peer.queue("billing", &[dead_letters_to("billing.wait")]).await?;
        peer.queue("billing.wait", &[dead_letters_to("billing"), ttl]).await?;
        peer.queue("billing.failed", &[]).await?;
        peer.queue("reports", &[]).await?;
        peer.bind("billing", "orders", ExchangeKind::Topic, "order.*").await?;
        peer.bind("reports", "orders", ExchangeKind::Topic, "ledger.#").await?;
        for name in ["billing", "billing.wait", "billing.failed"] {
            peer.bind(name, name, ExchangeKind::Fanout, "").await?;
        }
        Ok(peer)
    }

    async fn queue(&self, name: &str, arguments: &[(&str, AMQPValue)]) -> Result<()> {
        let mut table = FieldTable::default();
        for (argument, value) in arguments {
            table.insert((*argument).into(), value.clone());
        }
        let durable = QueueDeclareOptions { durable: true, ..Default::default() };
        self.channel.queue_declare(name.into(), durable, table).await?;
        Ok(())
    }

    async fn bind(&self, queue: &str, exchange: &str, kind: ExchangeKind, key: &str) -> Result<()> {
        let durable = ExchangeDeclareOptions { durable: true, ..Default::default() };
        let none = FieldTable::default;
        self.channel.exchange_declare(exchange.into(), kind, durable, none()).await?;
        self.channel
            .queue_bind(queue.into(), exchange.into(), key.into(), Default::default(), none())
            .await?;
        Ok(())
    }

    /// The body is also the message id.
    pub(super) async fn publish(&self, exchange: &str, key: &str, body: &str) -> Result<()> {
        let properties = BasicProperties::default().with_message_id(body.into());
        let options = Default::default();
        let publish = self.channel.basic_publish(
            exchange.into(),
            key.into(),
            options,
            body.as_bytes(),
            properties,
        );
        ensure!(publish.await?.await?.is_ack());
        Ok(())
    }

    /// Takes the routing key and body of a queue's first message.
    pub(super) async fn take(&self, queue: &str) -> Result<(String, String)> {
        let message =
            self.channel.basic_get(queue.into(), BasicGetOptions { no_ack: true }).await?;
        let delivery = message.context("the queue is empty")?.delivery;
        Ok((delivery.routing_key.to_string(), String::from_utf8(delivery.data)?))
    }
}

pub(super) struct OldReplica {
    channel: Channel,
    task: JoinHandle<Result<()>>,
}

impl OldReplica {
    pub(super) async fn start(url: &str, pool: SqlitePool) -> Result<Self> {
        let peer = Peer::start(url).await?;
        let channel = peer.channel.clone();
        let mut deliveries = channel
            .basic_consume("billing".into(), "old".into(), Default::default(), Default::default())
            .await?;
        let task = tokio::spawn(async move {
            while let Some(delivery) = deliveries.next().await {
                handle(&peer, &pool, delivery?).await?;
            }
            peer.channel.close(200, "OK".into()).await?;
            Ok(peer.connection.close(200, "OK".into()).await?)
        });
        Ok(Self { channel, task })
    }

    pub(super) async fn stop(self) -> Result<()> {
        self.channel.basic_cancel("old".into(), Default::default()).await?;
        self.task.await?
    }
}

async fn handle(peer: &Peer, pool: &SqlitePool, delivery: Delivery) -> Result<()> {
    let event = delivery.routing_key.as_str();
    let body = str::from_utf8(&delivery.data)?;
    if book(pool, event, body).await.is_err() {
        if rejections(&delivery).unwrap_or(0) < 3 {
            delivery.reject(BasicRejectOptions { requeue: false }).await?;
            return Ok(());
        }
        peer.publish("billing.failed", event, body).await?;
    }
    delivery.ack(Default::default()).await?;
    Ok(())
}

async fn book(pool: &SqlitePool, event: &str, body: &str) -> Result<()> {
    let order: u32 = body.parse()?;
    sqlx::query("INSERT INTO ledger VALUES ($1, $2)").bind(event).bind(order).execute(pool).await?;
    Ok(())
}

fn rejections(delivery: &Delivery) -> Option<i64> {
    let deaths = delivery.properties.headers().as_ref()?.inner().get("x-death")?.as_array()?;
    let rejected = AMQPValue::LongString("rejected".into());
    let mut deaths = deaths.as_slice().iter().filter_map(AMQPValue::as_field_table);
    let death = deaths.find(|death| death.inner().get("reason") == Some(&rejected))?;
    death.inner().get("count")?.as_long_long_int()
}
