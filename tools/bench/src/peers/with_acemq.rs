//! acemq as a contestant.

use std::{sync::Arc, time::Duration};

use acemq::{
    Client, ConsumerBuilder, HandlerError, Message, OutboxRelay, RetryPolicy, codec::RawBytes,
};
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use contest::{Job, Kind, PLACE_ORDER, measured};
use sqlx::PgPool;

use super::tables::outbox;
use crate::bench::publisher;

pub(super) async fn work(job: Job) -> Result<()> {
    let (mq, body) = (connect(&job).await?, Bytes::from(job.body.clone()));
    match job.kind {
        Kind::Publish => publish(&mq, &job, body).await?,
        Kind::Consume => consume(consumer(&mq, &job).declare(false), &job).await?,
        Kind::Retry => {
            let wait = Duration::from_millis(job.retry_millis);
            let policy = RetryPolicy::fixed(3, wait).wait_in_broker_from(wait);
            consume(consumer(&mq, &job).retry(policy), &job).await?;
        }
        Kind::Request => request(&mq, &job, body).await?,
        Kind::Add => add(&mq, &job, body).await?,
        Kind::Relay => relay(&mq, &job).await?,
        other => bail!("{other:?} is not supported"),
    }
    Ok(mq.close().await?)
}

async fn connect(job: &Job) -> Result<Client> {
    Ok(acemq::connect(&job.broker).client_name("bench").await?)
}

async fn publish(mq: &Client, job: &Job, body: Bytes) -> Result<()> {
    let publisher = publisher(mq, job.queue.clone());
    measured(job.for_each_message(|| async {
        ensure!(publisher.send(&body).await?.confirmed(), "a message was not confirmed");
        Ok(())
    }))
    .await
}

fn consumer(mq: &Client, job: &Job) -> ConsumerBuilder<Bytes, RawBytes> {
    let consumer = mq.consumer::<Bytes>(&job.queue).codec(RawBytes::any());
    consumer.prefetch(job.window).concurrency(job.window.into())
}

async fn consume(consumer: ConsumerBuilder<Bytes, RawBytes>, job: &Job) -> Result<()> {
    let tally = job.tally();
    let counting = Arc::clone(&tally);
    let handler = move |_: Message<Bytes>| {
        let tally = Arc::clone(&counting);
        async move { if tally.handle().await { Ok(()) } else { Err(HandlerError::from("not yet")) } }
    };
    let consumer = consumer.start(handler).await?;
    tally.measure().await?;
    Ok(consumer.close().await?)
}

async fn request(mq: &Client, job: &Job, body: Bytes) -> Result<()> {
    let other = connect(job).await?;
    let echo = |message: Message<Bytes>| async { Ok::<_, HandlerError>(message.into_payload()) };
    let responder =
        consumer(&other, job).declare(false).respond_in(RawBytes::default(), echo).await?;
    let requester = mq.requester().direct_reply_to().await?;
    let requests = requester
        .to::<Bytes, Bytes>("", &job.queue)
        .codec(RawBytes::default())
        .reply_codec(RawBytes::default());
    measured(async {
        for _ in 0..job.messages {
            ensure!(requests.request(&body).await? == body, "the reply is not the request");
        }
        Ok(())
    })
    .await?;
    responder.close().await?;
    requester.close().await?;
    Ok(other.close().await?)
}

async fn add(mq: &Client, job: &Job, body: Bytes) -> Result<()> {
    let pool = PgPool::connect(&job.postgres).await?;
    let (outbox, publisher) = (outbox(&pool)?, publisher(mq, job.queue.clone()));
    measured(async {
        for _ in 0..job.messages {
            let mut transaction = pool.begin().await?;
            sqlx::query(PLACE_ORDER).execute(&mut *transaction).await?;
            outbox.add(&mut transaction, &publisher.record(&body).await?).await?;
            transaction.commit().await?;
        }
        Ok(())
    })
    .await?;
    pool.close().await;
    Ok(())
}

async fn relay(mq: &Client, job: &Job) -> Result<()> {
    let pool = PgPool::connect(&job.postgres).await?;
    let relay = OutboxRelay::builder(mq, outbox(&pool)?).batch(job.window.into());
    measured(async { Ok(relay.start()) }).await?.close().await?;
    pool.close().await;
    Ok(())
}
