//! Runs the recipe on a replica that misses an event.

use std::sync::Arc;

use testkit::{BrokerVersion, Proxy, VirtualHost, eventually};

use super::{Cache, PriceChanged, listen};
use crate::DEADLINE;

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn price_cached_during_outage_is_cleared_on_rabbitmq_4() -> anyhow::Result<()> {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let mut network = Proxy::in_front_of(&host.url()).await;
    let publisher = acemq::connect(host.url()).await?;
    let replica = acemq::connect(network.url_for(&host.url())).await?;
    let cache = Cache::default();
    let consumer = listen(&replica, Arc::clone(&cache)).await?;

    network.cut().await;
    eventually("the outage has begun", DEADLINE, async || consumer.counters().losses > 0).await;
    let is_deleted = async || matches!(publisher.inspect_queue(consumer.queue()).await, Ok(None));
    eventually("the replica's queue is deleted", DEADLINE, is_deleted).await;

    cache.lock().await.insert(7, 100);
    // The broker rejects a send that races the queue's deletion.
    let is_sent = async || publisher.send(&PriceChanged { product: 7 }).await.is_ok();
    eventually("the change is sent", DEADLINE, is_sent).await;
    anyhow::ensure!(cache.lock().await.contains_key(&7), "the cache was cleared in the outage");

    network.restore().await;
    let is_empty = async || cache.lock().await.is_empty();
    eventually("the stale price is cleared", DEADLINE, is_empty).await;

    // The queue must be bound by the time of the clearing, or this event would be missed too.
    cache.lock().await.insert(7, 200);
    publisher.send(&PriceChanged { product: 7 }).await?;
    eventually("the next change is handled", DEADLINE, is_empty).await;

    replica.close().await?;
    Ok(publisher.close().await?)
}
