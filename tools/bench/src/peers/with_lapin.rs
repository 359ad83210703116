//! The handwritten lapin and sqlx baseline as a contestant.

use std::{future::pending, sync::Arc};

use anyhow::{Context as _, Result, bail, ensure};
use contest::{Job, Kind, PLACE_ORDER, measured};
use futures_util::{StreamExt as _, TryFutureExt as _};
use lapin::{
    Channel,
    message::Delivery,
    options::{BasicConsumeOptions, BasicPublishOptions, QueueDeclareOptions},
    types::{AMQPValue, FieldTable, ShortString},
};
use serde_json::json;
use sqlx::{AssertSqlSafe, PgPool};

use super::tables::EVENTS;
use crate::{
    raw::{self, Content, Raw},
    rows::baseline_relay,
};

const DIRECT_REPLY_TO: &str = "amq.rabbitmq.reply-to";

pub(super) async fn work(job: Job, content: Content) -> Result<()> {
    let raw = Raw::connect(&job.broker).await?;
    match job.kind {
        Kind::Publish => measured(publish_all(&raw.publishing, &job, content)).await?,
        Kind::Consume => consume(&raw, &job, job.messages).await?,
        Kind::Retry => {
            declare_delay_queue(&raw.publishing, &job, content).await?;
            consume(&raw, &job, 2 * job.messages).await?;
        }
        Kind::Request => {
            let responder = Raw::connect(&job.broker).await?;
            let responding = tokio::spawn(respond(responder, job.clone(), content));
            request(&raw.publishing, &job, content).await?;
            responding.await??.close().await?;
        }
        Kind::Add => add(&job).await?,
        Kind::Relay => relay(&raw, &job).await?,
        other => bail!("{other:?} is not supported"),
    }
    raw.close().await
}

pub(super) async fn publish_all(channel: &Channel, job: &Job, content: Content) -> Result<()> {
    let (queue, body) = (&job.queue, job.body.as_bytes());
    job.for_each_message(|| raw::send(channel, queue, body, content.properties(queue))).await
}

fn delay_queue(job: &Job) -> String {
    format!("{}.retry", job.queue)
}

/// The baseline of acemq has its quorum queue, and the baseline of the peers their classic one.
async fn declare_delay_queue(channel: &Channel, job: &Job, content: Content) -> Result<()> {
    let text = |text: &str| AMQPValue::LongString(text.into());
    let mut arguments = FieldTable::default();
    arguments.insert("x-message-ttl".into(), AMQPValue::LongInt(job.retry_millis.try_into()?));
    arguments.insert("x-dead-letter-exchange".into(), text(""));
    arguments.insert("x-dead-letter-routing-key".into(), text(&job.queue));
    if matches!(content, Content::SameAsAcemq) {
        arguments.insert("x-queue-type".into(), text("quorum"));
        arguments.insert("x-dead-letter-strategy".into(), text("at-least-once"));
        arguments.insert("x-overflow".into(), text("reject-publish"));
    }
    let options = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
    channel.queue_declare(delay_queue(job).into(), options, arguments).await?;
    Ok(())
}

async fn consume(raw: &Raw, job: &Job, deliveries: usize) -> Result<()> {
    let (tally, waiting) = (&job.tally(), &delay_queue(job));
    let handler = |delivery: Delivery| async move {
        if tally.handle().await {
            return Ok(());
        }
        // Boxed, so that a delivery that succeeds does not carry its size.
        Box::pin(raw::send(&raw.publishing, waiting, &delivery.data, delivery.properties)).await
    };
    let (channel, window) = (raw.consuming().await?, job.window);
    let handled = raw::handle(channel, &job.queue, deliveries, window, window.into(), handler);
    tokio::try_join!(handled, tally.measure())?;
    Ok(())
}

/// Returns the connection to keep its threads alive, because an exited thread's CPU time is not
/// counted.
async fn respond(raw: Raw, job: Job, content: Content) -> Result<Raw> {
    let (channel, window) = (raw.consuming().await?, job.window);
    let handler = |request| reply(&raw.publishing, request, content);
    raw::handle(channel, &job.queue, job.messages, window, window.into(), handler).await?;
    Ok(raw)
}

async fn reply(channel: &Channel, request: Delivery, content: Content) -> Result<()> {
    let to = request.properties.reply_to().clone().context("nowhere to reply")?;
    let id = request.properties.correlation_id().clone().context("no correlation id")?;
    let properties = content.properties("reply").with_correlation_id(id);
    // Not mandatory, because the broker does not count a direct reply-to address as a queue.
    let options = BasicPublishOptions::default();
    let confirm = channel.basic_publish("".into(), to, options, &request.data, properties).await?;
    ensure!(confirm.await?.is_ack(), "a reply was not confirmed");
    Ok(())
}

async fn request(channel: &Channel, job: &Job, content: Content) -> Result<()> {
    let options = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
    let mut replies = channel
        .basic_consume(DIRECT_REPLY_TO.into(), "".into(), options, FieldTable::default())
        .await?;
    let (queue, body) = (&job.queue, job.body.as_bytes());
    measured(async {
        for number in 0..job.messages {
            let id = ShortString::from(number.to_string());
            let properties = content.properties(queue).with_reply_to(DIRECT_REPLY_TO.into());
            let sent = raw::send(channel, queue, body, properties.with_correlation_id(id.clone()));
            let reply = tokio::select! {
                failed = sent.and_then(|()| pending()) => return failed,
                reply = replies.next() => reply.context("the replies ended")??,
            };
            ensure!(*reply.properties.correlation_id() == Some(id), "another's reply");
            ensure!(reply.data == body, "the reply is not the request");
        }
        Ok(())
    })
    .await
}

async fn add(job: &Job) -> Result<()> {
    let pool = PgPool::connect(&job.postgres).await?;
    let insert = format!(
        "INSERT INTO {EVENTS} (id, exchange_name, routing_key, body, body_encoding, content_type, \
         headers, created_at, attempts) \
         VALUES ($1, '', $2, $3, 'utf-8', 'application/octet-stream', $4, clock_timestamp(), 0)"
    );
    measured(async {
        for _ in 0..job.messages {
            let id = uuid::Uuid::new_v4().to_string();
            let headers = json!({
                "x-acemq-attempt": 1,
                "x-acemq-correlation": id,
                "x-acemq-first-seen": 1_767_323_045_678_i64,
                "x-acemq-id": id,
                "x-acemq-origin": "bench@host",
                "x-acemq-type": job.queue,
                "x-acemq-version": 1,
            });
            let mut transaction = pool.begin().await?;
            sqlx::query(PLACE_ORDER).execute(&mut *transaction).await?;
            let record = sqlx::query(AssertSqlSafe(insert.as_str())).bind(id).bind(&job.queue);
            record.bind(&job.body).bind(headers.to_string()).execute(&mut *transaction).await?;
            transaction.commit().await?;
        }
        Ok(())
    })
    .await?;
    pool.close().await;
    Ok(())
}

async fn relay(raw: &Raw, job: &Job) -> Result<()> {
    let (channel, pool) = (Arc::clone(&raw.publishing), PgPool::connect(&job.postgres).await?);
    let relay = baseline_relay(channel, pool.clone(), EVENTS.to_owned(), job.messages);
    // Spawned like the other relays, so that all are timed the same way.
    measured(async { Ok(tokio::spawn(relay)) }).await?.await??;
    pool.close().await;
    Ok(())
}
