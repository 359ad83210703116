//! rust-rabbit's publisher and consumer.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, bail};
use contest::{Job, Kind, measured};
use rust_rabbit::{Connection, Consumer, PublishOptions, Publisher, RetryConfig};
use tokio::sync::watch;

#[tokio::main]
async fn main() -> Result<()> {
    contest::serve(work).await
}

async fn work(job: Job) -> Result<()> {
    let connection = Connection::new(&job.broker).await?;
    match job.kind {
        Kind::Publish => publish(Arc::clone(&connection), &job).await?,
        Kind::Consume | Kind::Retry => consume(Arc::clone(&connection), &job).await?,
        other => bail!("{other:?} is not supported"),
    }
    // Fails if a channel that the library dropped is still closing; the driver checks the work.
    connection.close().await.ok();
    Ok(())
}

async fn publish(connection: Arc<Connection>, job: &Job) -> Result<()> {
    let (publisher, text) = (Publisher::new(connection), job.text()?);
    measured(job.for_each_message(|| async {
        let options = PublishOptions::new().mandatory();
        Ok(publisher.publish_to_queue(&job.queue, &text, Some(options)).await?)
    }))
    .await
}

async fn consume(connection: Arc<Connection>, job: &Job) -> Result<()> {
    let retry = RetryConfig::linear(2, Duration::from_millis(job.retry_millis));
    // By default it acknowledges after the handler. With `manual_ack`, it never does.
    let consumer = Consumer::builder(connection, &job.queue)
        .with_prefetch(job.window)
        .with_retry(retry)
        .build();
    // It has no shutdown, but each delivery keeps a clone of the handler until it is settled.
    let (handlers, alive) = watch::channel(());
    let tally = job.tally();
    let counting = Arc::clone(&tally);
    let handler = move |_: String| {
        let _alive = &alive;
        let tally = Arc::clone(&counting);
        async move { if tally.handle().await { Ok(()) } else { Err("not yet".into()) } }
    };
    tokio::select! {
        ended = consumer.consume(handler) => bail!("the consumer ended: {ended:?}"),
        measured = tally.measure() => measured?,
    }
    handlers.closed().await;
    Ok(())
}
