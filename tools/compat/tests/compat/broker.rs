//! An upgraded service with default settings finishes what the release left in the broker.

use std::fs;

use acemq::Json;
use anyhow::Result;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker};

use crate::{
    released,
    service::{self, receive},
    snapshot::Snapshot,
};

#[tokio::test]
async fn queued_messages_arrive_on_rabbitmq_3() -> Result<()> {
    upgrade(BrokerVersion::V3).await
}

#[tokio::test]
async fn queued_messages_arrive_on_rabbitmq_4() -> Result<()> {
    upgrade(BrokerVersion::V4).await
}

async fn upgrade(version: BrokerVersion) -> Result<()> {
    // A private broker, because the scheduler's queues have fixed names.
    let options = BrokerOptions { version, ..BrokerOptions::default() };
    let Some(broker) = OwnBroker::start_with(options).await else { return Ok(()) };
    let snapshot: Snapshot = serde_json::from_slice(&fs::read(released("broker.json"))?)?;
    snapshot.restore(&broker).await?;

    let mq = acemq::connect(broker.url()).await?;
    service::declare(&mq).await?;
    let _scheduler = mq.scheduler().await?;
    receive(&mq, "large", service::claim_check(released("claims")), &["claim-checked"]).await?;
    receive(&mq, "secret", service::encrypted()?, &["encrypted"]).await?;
    receive(&mq, "reminders", Json, &["scheduled"]).await?;

    let dead = mq.peek("orders.dlq").messages().await?;
    assert!(dead[0].reason().is_some_and(|reason| reason.ends_with("no such customer")));
    assert_eq!(mq.replay("orders").await?.moved, 1);
    let orders = receive(&mq, "orders", Json, &["dead", "retried"]).await?;
    assert_eq!([orders[0].attempt(), orders[1].attempt()], [1, 2]);

    for queue in &snapshot.queues {
        let left = mq.inspect_queue(&queue.name).await?.map(|it| it.messages);
        assert_eq!(left, Some(0), "{}", queue.name);
    }
    Ok(mq.close().await?)
}
