//! Inspects the broker with lapin, so that the checks do not rely on the code under test.

use anyhow::{Context as _, Result, ensure};
use futures_util::StreamExt as _;
use lapin::{
    BasicProperties, Channel, Confirmation, Connection, ConnectionProperties,
    options::{
        BasicAckOptions, BasicConsumeOptions, BasicGetOptions, BasicPublishOptions,
        ConfirmSelectOptions, ExchangeDeleteOptions, QueueDeclareOptions, QueueDeleteOptions,
    },
    types::FieldTable,
};
use tokio::time::{Duration, timeout};

use crate::{entities::order_of, events::OrderPlaced, names::Names};

/// The timeout for the audit queue's next delivery.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
const ACK_EVERY: usize = 500;
/// The id of the sentinel message that marks the end of the audit queue.
const END: &str = "the end";

pub(crate) struct Observer {
    connection: Connection,
}

impl Observer {
    pub(crate) async fn connect(url: &str) -> Result<Self> {
        let connection = Connection::connect(url, ConnectionProperties::default()).await;
        Ok(Self { connection: connection.context("connect to the broker to observe it")? })
    }

    /// Returns a queue's ready messages, or 0 if it does not exist.
    pub(crate) async fn waiting(&self, queue: &str) -> Result<u32> {
        Ok(self.inspect(queue).await?.map_or(0, |queue| queue.message_count()))
    }

    pub(crate) async fn has_consumer(&self, queue: &str) -> Result<bool> {
        Ok(self.inspect(queue).await?.is_some_and(|queue| queue.consumer_count() > 0))
    }

    async fn inspect(&self, queue: &str) -> Result<Option<lapin::Queue>> {
        // Uses a new channel, because the broker closes it if the queue does not exist.
        let channel = self.connection.create_channel().await?;
        let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
        let declared = channel.queue_declare(queue.into(), passive, FieldTable::default()).await;
        let Ok(declared) = declared else { return Ok(None) };
        channel.close(200, "OK".into()).await?;
        Ok(Some(declared))
    }

    /// Returns the ready messages in the consumers' queues.
    pub(crate) async fn waiting_work(&self, names: &Names) -> Result<u32> {
        let mut total = 0;
        for queue in names.work_queues() {
            total += self.waiting(&queue).await?;
        }
        Ok(total)
    }

    /// Consumes the audit queue and returns the ids in order.
    pub(crate) async fn copies(&self, names: &Names) -> Result<Vec<String>> {
        let channel = self.connection.create_channel().await?;
        mark_the_end(&channel, &names.audit).await?;
        let options = BasicConsumeOptions::default();
        let consuming = channel.basic_consume(
            (&*names.audit).into(),
            "".into(),
            options,
            FieldTable::default(),
        );
        let mut deliveries = consuming.await?;
        let mut ids = Vec::new();
        loop {
            let delivery = timeout(DELIVERY_TIMEOUT, deliveries.next()).await;
            let delivery = delivery.with_context(|| {
                format!("the audit queue goes silent after {} messages, before its end", ids.len())
            })?;
            let delivery = delivery.context("the audit queue's consumer ended")??;
            let id = delivery.properties.message_id().as_ref().context("a message has no id")?;
            if id.as_str() == END {
                break;
            }
            let order: OrderPlaced = serde_json::from_slice(&delivery.data)?;
            ensure!(
                order_of(id.as_str()) == order.order,
                "message {id} is about order {}",
                order.order
            );
            ids.push(order.order);
            // A quorum queue caps an unlimited prefetch at 2,000.
            if ids.len() % ACK_EVERY == 0 {
                delivery.ack(BasicAckOptions { multiple: true }).await?;
            }
        }
        channel.close(200, "OK".into()).await?;
        Ok(ids)
    }

    /// Consumes a dead-letter queue and returns each message's id and reason.
    pub(crate) async fn dead_letters(&self, queue: &str) -> Result<Vec<(String, String)>> {
        let channel = self.connection.create_channel().await?;
        let mut letters = Vec::new();
        let options = BasicGetOptions { no_ack: true };
        while let Some(message) = channel.basic_get(queue.into(), options).await? {
            let properties = &message.delivery.properties;
            let id = properties.message_id().as_ref().context("a dead letter has no id")?;
            let headers = properties.headers().as_ref();
            let reason = ["x-acemq-error", "x-first-death-reason"]
                .into_iter()
                .find_map(|name| headers?.inner().get(name)?.as_long_string());
            letters.push((id.to_string(), reason.map(ToString::to_string).unwrap_or_default()));
        }
        channel.close(200, "OK".into()).await?;
        Ok(letters)
    }

    /// Deletes the run's queues and exchange.
    pub(crate) async fn remove(&self, names: &Names) -> Result<()> {
        let channel = self.connection.create_channel().await?;
        let others =
            [names.audit.clone(), names.full.clone(), format!("{}.partitions", names.work)];
        for queue in names.drained_queues().iter().chain(&others) {
            channel.queue_delete((&**queue).into(), QueueDeleteOptions::default()).await?;
        }
        // Partitions have an exchange of their own.
        for exchange in [&names.exchange, &names.work] {
            channel.exchange_delete((&**exchange).into(), ExchangeDeleteOptions::default()).await?;
        }
        self.close().await
    }

    pub(crate) async fn close(&self) -> Result<()> {
        Ok(self.connection.close(200, "OK".into()).await?)
    }
}

async fn mark_the_end(channel: &Channel, queue: &str) -> Result<()> {
    channel.confirm_select(ConfirmSelectOptions::default()).await?;
    let options = BasicPublishOptions { mandatory: true, ..BasicPublishOptions::default() };
    let properties = BasicProperties::default().with_message_id(END.into());
    let publishing = channel.basic_publish("".into(), queue.into(), options, b"", properties);
    let confirm = publishing.await?.await?;
    ensure!(confirm == Confirmation::Ack(None), "the audit queue is gone: {confirm:?}");
    Ok(())
}
