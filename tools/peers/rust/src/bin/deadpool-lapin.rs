//! lapin on a deadpool connection pool. Each job uses one connection and one channel.

use anyhow::{Context as _, Result, bail, ensure};
use contest::{Job, Kind, measured};
use deadpool_lapin::{
    Config, Runtime,
    lapin::{
        BasicProperties, Channel, Confirmation, ConnectionProperties, options::BasicPublishOptions,
    },
};
use futures_util::{StreamExt as _, TryStreamExt as _};

const PERSISTENT: u8 = 2;

#[tokio::main]
async fn main() -> Result<()> {
    contest::serve(work).await
}

async fn work(job: Job) -> Result<()> {
    let config = Config { url: Some(job.broker.clone()), ..Config::default() };
    let pool = config.create_pool(ConnectionProperties::default, Runtime::Tokio1)?;
    let connection = pool.get().await.context("connect")?;
    let channel = connection.create_channel().await?;
    match job.kind {
        Kind::Publish => {
            channel.confirm_select(Default::default()).await?;
            measured(job.for_each_message(|| publish(&channel, &job))).await?;
        }
        Kind::Consume => consume(&channel, &job).await?,
        other => bail!("{other:?} is not supported"),
    }
    channel.close(200, "OK".into()).await?;
    Ok(connection.close(200, "OK".into()).await?)
}

async fn publish(channel: &Channel, job: &Job) -> Result<()> {
    let options = BasicPublishOptions { mandatory: true, ..Default::default() };
    let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
    let (queue, body) = (job.queue.as_str().into(), job.body.as_bytes());
    let confirm = channel.basic_publish("".into(), queue, options, body, properties).await?.await?;
    ensure!(confirm == Confirmation::Ack(None), "not confirmed: {confirm:?}");
    Ok(())
}

async fn consume(channel: &Channel, job: &Job) -> Result<()> {
    channel.basic_qos(job.window, Default::default()).await?;
    let queue = job.queue.as_str().into();
    let deliveries =
        channel.basic_consume(queue, "".into(), Default::default(), Default::default()).await?;
    let tally = &job.tally();
    let handled =
        deliveries.take(job.messages).try_for_each_concurrent(None, |delivery| async move {
            tally.handle().await;
            channel.basic_ack(delivery.delivery_tag, Default::default()).await
        });
    tokio::try_join!(async { Ok(handled.await?) }, tally.measure())?;
    Ok(())
}
