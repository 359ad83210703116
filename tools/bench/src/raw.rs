//! The baseline: handwritten, tuned lapin code.

use std::sync::Arc;

use anyhow::{Result, ensure};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use lapin::{
    BasicProperties, Channel, Confirmation, Connection, ConnectionProperties,
    message::Delivery,
    options::{
        BasicAckOptions, BasicCancelOptions, BasicConsumeOptions, BasicPublishOptions,
        BasicQosOptions, ConfirmSelectOptions,
    },
    types::{AMQPValue, FieldTable},
};

use crate::bench::body;

/// AMQP's delivery mode for a message that survives a restart of the broker.
pub(crate) const PERSISTENT: u8 = 2;

/// Two lapin connections, like acemq's: one to publish and one to consume.
#[derive(Clone)]
pub(crate) struct Raw {
    publishers: Arc<Connection>,
    consumers: Arc<Connection>,
    /// With confirms.
    pub(crate) publishing: Arc<Channel>,
}

impl Raw {
    pub(crate) async fn connect(url: &str) -> Result<Self> {
        let connect = || Connection::connect(url, ConnectionProperties::default());
        let (publishers, consumers) = (Arc::new(connect().await?), Arc::new(connect().await?));
        let publishing = publishers.create_channel().await?;
        publishing.confirm_select(ConfirmSelectOptions::default()).await?;
        Ok(Self { publishers, consumers, publishing: Arc::new(publishing) })
    }

    pub(crate) async fn consuming(&self) -> Result<Channel> {
        Ok(self.consumers.create_channel().await?)
    }

    pub(crate) async fn close(self) -> Result<()> {
        self.consumers.close(200, "OK".into()).await?;
        Ok(self.publishers.close(200, "OK".into()).await?)
    }
}

/// The metadata of a raw message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Content {
    /// Only the delivery mode.
    Bare,
    /// The same headers, id and content type as acemq's messages.
    SameAsAcemq,
}

impl Content {
    pub(crate) fn properties(self, queue: &str) -> BasicProperties {
        let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
        match self {
            Self::Bare => properties,
            Self::SameAsAcemq => {
                let id = uuid::Uuid::new_v4().to_string();
                let mut headers = FieldTable::default();
                let mut put = |name: &str, value| {
                    headers.insert(name.into(), value);
                };
                put("x-acemq-attempt", AMQPValue::LongInt(1));
                put("x-acemq-correlation", AMQPValue::LongString(id.as_bytes().into()));
                put("x-acemq-first-seen", AMQPValue::LongLongInt(1_767_323_045_678));
                put("x-acemq-id", AMQPValue::LongString(id.as_bytes().into()));
                put("x-acemq-origin", AMQPValue::LongString("bench@host".into()));
                put("x-acemq-type", AMQPValue::LongString(queue.as_bytes().into()));
                put("x-acemq-version", AMQPValue::LongInt(1));
                properties
                    .with_content_type("application/octet-stream".into())
                    .with_headers(headers)
                    .with_message_id(id.into())
            }
        }
    }
}

/// Publishes a message, persistent and mandatory, and checks its confirm.
pub(crate) async fn publish(channel: &Channel, queue: &str, content: Content) -> Result<()> {
    send(channel, queue, &body(), content.properties(queue)).await
}

/// Publishes any message as mandatory, and checks its confirm.
pub(crate) async fn send(
    channel: &Channel,
    queue: &str,
    body: &[u8],
    properties: BasicProperties,
) -> Result<()> {
    let options = BasicPublishOptions { mandatory: true, ..BasicPublishOptions::default() };
    let confirm =
        channel.basic_publish("".into(), queue.into(), options, body, properties).await?.await?;
    ensure!(confirm == Confirmation::Ack(None), "not confirmed: {confirm:?}");
    Ok(())
}

/// Publishes with up to `in_flight` unconfirmed messages, without awaiting each write in turn.
pub(crate) async fn publish_many(
    channel: Arc<Channel>,
    queue: String,
    content: Content,
    messages: usize,
    in_flight: usize,
) -> Result<()> {
    let confirmed = stream::iter(0..messages)
        .map(|_| publish(&channel, &queue, content))
        .buffer_unordered(in_flight)
        .try_fold(0, async |count, ()| Ok(count + 1))
        .await?;
    ensure!(confirmed == messages, "{confirmed} of {messages} messages were confirmed");
    Ok(())
}

/// Like [`consume_bodies`], and passes each body to `read`.
pub(crate) async fn consume_with(
    channel: Channel,
    queue: String,
    messages: usize,
    prefetch: u16,
    read: impl Fn(&[u8]) -> Result<()>,
) -> Result<()> {
    channel.basic_qos(prefetch, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    let mut consumer =
        channel.basic_consume(queue.into(), "".into(), options, FieldTable::default()).await?;
    let mut arrivals = consumer.by_ref().take(messages).ready_chunks(prefetch.into());
    while let Some(deliveries) = arrivals.next().await {
        let mut last_tag = 0;
        for delivery in deliveries {
            let delivery = delivery?;
            read(&delivery.data)?;
            last_tag = delivery.delivery_tag;
        }
        // The first poll queues the frame.
        channel
            .basic_ack(last_tag, BasicAckOptions { multiple: true })
            .now_or_never()
            .transpose()?;
    }
    channel.basic_cancel(consumer.tag(), BasicCancelOptions::default()).await?;
    channel.basic_qos(prefetch, BasicQosOptions::default()).await?;
    Ok(channel.close(200, "OK".into()).await?)
}

/// Handles `messages` deliveries, `concurrent` at a time, and acknowledges each after its handler. The
/// broker has all acks when this returns.
pub(crate) async fn handle<F: Future<Output = Result<()>>>(
    channel: Channel,
    queue: &str,
    messages: usize,
    prefetch: u16,
    concurrent: usize,
    handler: impl Fn(Delivery) -> F,
) -> Result<()> {
    channel.basic_qos(prefetch, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    let consumer =
        channel.basic_consume(queue.into(), "".into(), options, FieldTable::default()).await?;
    let tag = consumer.tag();
    let handled = consumer
        .take(messages)
        .map(|delivery| async {
            let delivery = delivery?;
            let tag = delivery.delivery_tag;
            handler(delivery).await?;
            // The first poll queues the frame.
            if let Some(acked) = channel.basic_ack(tag, BasicAckOptions::default()).now_or_never() {
                acked?;
            }
            anyhow::Ok(())
        })
        .buffer_unordered(concurrent)
        .try_fold(0, async |count, ()| Ok(count + 1))
        .await?;
    ensure!(handled == messages, "{handled} of {messages} messages were handled");
    channel.basic_cancel(tag, BasicCancelOptions::default()).await?;
    channel.basic_qos(prefetch, BasicQosOptions::default()).await?;
    Ok(channel.close(200, "OK".into()).await?)
}
