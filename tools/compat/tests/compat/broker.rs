//! An upgraded service with default settings finishes what the releases left in the broker.

use std::fs;

use acemq::{Client, Json};
use anyhow::Result;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker};

use crate::{
    FIRST, SECOND, released,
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
    tokio::try_join!(upgrade_from(FIRST, &broker), upgrade_from(SECOND, &broker)).map(drop)
}

/// Each release has a virtual host, so that their delays pass at the same time.
async fn upgrade_from(release: &str, broker: &OwnBroker) -> Result<()> {
    let mut url = url::Url::parse(&broker.url())?;
    url.set_path(release);
    broker.ctl(&["add_vhost", release]).await;
    broker.ctl(&["set_permissions", "-p", release, url.username(), ".*", ".*", ".*"]).await;
    let snapshot: Snapshot = serde_json::from_slice(&fs::read(released(release, "broker.json"))?)?;
    snapshot.restore(url.as_str()).await?;

    let mq = acemq::connect(url.as_str()).await?;
    service::declare(&mq).await?;
    let _scheduler = mq.scheduler().await?;
    receive(&mq, "large", service::claim_check(released(release, "claims")), &["claim-checked"])
        .await?;
    receive(&mq, "secret", service::encrypted()?, &["encrypted"]).await?;
    receive(&mq, "reminders", Json, &["scheduled"]).await?;

    let dead = mq.peek("orders.dlq").messages().await?;
    assert!(dead[0].reason().is_some_and(|reason| reason.ends_with("no such customer")));
    assert_eq!(mq.replay("orders").await?.moved, 1);
    let orders = receive(&mq, "orders", Json, &["dead", "retried"]).await?;
    assert_eq!([orders[0].attempt(), orders[1].attempt()], [1, 2]);
    if release == SECOND {
        // The release left two copies, with crash counts of 2 and 3.
        receive(&mq, "rooms", Json, &["crashed"; 2]).await?;
        import(&mq, &fs::read_to_string(released(release, "export.jsonl"))?).await?;
    }

    for queue in &snapshot.queues {
        let left = mq.inspect_queue(&queue.name).await?.map(|it| it.messages);
        assert_eq!(left, Some(0), "{}", queue.name);
    }
    Ok(mq.close().await?)
}

async fn import(mq: &Client, export: &str) -> Result<()> {
    mq.import("orders.dlq", &serde_json::from_str(export)?).await?;
    let dead = mq.peek("orders.dlq").messages().await?;
    assert!(dead[0].reason().is_some_and(|reason| reason.ends_with("no such customer")));
    assert_eq!(mq.replay("orders").await?.moved, 1);
    receive(mq, "orders", Json, &["dead"]).await.map(drop)
}
