//! The recipe for pulling deliveries.

pub(super) mod recipe {
    manual::recipe!("pulling");
}

use acemq::{Message, Queue};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use testkit::{BrokerVersion, VirtualHost};
use tokio::time::timeout;

use self::recipe::{Acker, Deliveries, deliveries};
use crate::{DEADLINE, acknowledges, holds};

pub(super) async fn next(pulled: &mut Deliveries) -> Result<(Message<Bytes>, Acker)> {
    timeout(DEADLINE, pulled.recv()).await?.context("the consumer has ended")
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn pulled_delivery_is_kept_until_acknowledged_or_rejected() -> Result<()> {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mq = acemq::connect(host.url()).await?;
    mq.declare_queue(&Queue::new("failed").untyped()).await?;
    let jobs = Queue::new("jobs").untyped().dead_letter_exchange("");
    mq.declare_queue(&jobs.dead_letter_routing_key("failed")).await?;
    for job in 0..4 {
        mq.send_to_queue("jobs", &job).await?;
    }
    let (consumer, mut pulled) = deliveries(&mq, "jobs", 3).await?;
    let (first, dropped) = next(&mut pulled).await?;
    let (_, acknowledged) = next(&mut pulled).await?;
    let (_, rejected) = next(&mut pulled).await?;
    holds(&mq, "jobs", 1).await;

    acknowledged.ack();
    acknowledges(&consumer, 1).await;
    rejected.reject();
    holds(&mq, "failed", 1).await;
    let (_, unsettled) = next(&mut pulled).await?;

    // The first delivery now follows the last.
    drop(dropped);
    let (again, acker) = next(&mut pulled).await?;
    ensure!(again.body() == first.body() && again.attempt() == 2);
    acker.ack();

    drop((unsettled, pulled));
    consumer.close().await?;
    holds(&mq, "jobs", 1).await;
    holds(&mq, "failed", 1).await;
    Ok(mq.close().await?)
}
