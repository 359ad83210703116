//! apalis's sink and worker on its backend for AMQP.

use std::{future::poll_fn, sync::Arc};

use anyhow::{Result, bail};
use apalis::prelude::*;
use apalis_amqp::{AmqpBackend, Config};
use contest::{Job, Kind, Tally, measured};
use deadpool_lapin::{PoolConfig, Runtime, lapin::ConnectionProperties};
use futures_util::{SinkExt as _, stream};
use tokio::sync::oneshot;

#[tokio::main]
async fn main() -> Result<()> {
    contest::serve(work).await
}

async fn work(job: Job) -> Result<()> {
    let pool =
        deadpool_lapin::Config { url: Some(job.broker.clone()), pool: Some(PoolConfig::new(1)) }
            .create_pool(ConnectionProperties::default, Runtime::Tokio1)?;
    // Connects before the clock starts.
    drop(pool.get().await?);
    let config = Config::default().queue(job.queue.as_str()).prefetch_count(job.window);
    let backend = AmqpBackend::new(pool.clone()).with_config(config);
    match job.kind {
        Kind::Publish => publish(backend, &job).await?,
        Kind::Consume => consume(backend, &job).await?,
        other => bail!("{other:?} is not supported"),
    }
    // Fails if a channel that the library dropped is still closing; the driver checks the work.
    pool.get().await?.close(200, "OK".into()).await.ok();
    Ok(())
}

async fn publish(mut backend: AmqpBackend<String>, job: &Job) -> Result<()> {
    // A task is transient unless its metadata sets the delivery mode.
    let mut persistent = MetadataStore::new();
    persistent.insert("delivery_mode", "2")?;
    let text = job.text()?;
    let task = || TaskBuilder::new(text.clone()).with_metadata(persistent.clone()).build();
    let window = usize::from(job.window);
    measured(async {
        for sent in (0..job.messages).step_by(window) {
            let tasks = std::iter::repeat_with(task).take(window.min(job.messages - sent));
            backend.push_all(stream::iter(tasks)).await?;
        }
        Ok(())
    })
    .await
}

async fn consume(mut backend: AmqpBackend<String>, job: &Job) -> Result<()> {
    async fn handle(_: String, tally: Data<Arc<Tally>>) {
        tally.handle().await;
    }
    // A worker panics on a backend without a channel, and only the sink opens one in time.
    poll_fn(|context| backend.poll_ready_unpin(context)).await?;
    let tally = job.tally();
    let worker = WorkerBuilder::new("peer").backend(backend).data(Arc::clone(&tally)).build(handle);
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async {
        stopped.await.ok();
        Ok::<_, WorkerError>(())
    };
    let mut working = tokio::spawn(worker.run_until(stopped));
    tokio::select! {
        ended = &mut working => bail!("the worker ended: {ended:?}"),
        measured = tally.measure() => measured?,
    }
    drop(stop);
    Ok(working.await??)
}
