//! A relay does not wait for one confirm before it publishes the next record.

use acemq::{
    OutboxRelay, Queue,
    outbox::{
        MemoryOutboxStore, OutboxStore,
        RelayOrder::{PerOrderingKey, Relaxed, Strict},
    },
    testing::MemoryBroker,
};
use testkit::{Direction, Proxy, eventually, unique};

use super::fixture::{connected, record};
use crate::{consumer::fixture::SOON, on_every_rabbitmq};

on_every_rabbitmq! {
    // promise: BX-5
    async fn whole_batch_is_sent_before_first_confirm(broker: Broker) {
        let observer = broker.client().await;
        let queue = unique("orders");
        observer.declare_queue(&Queue::new(&*queue).classic()).await.unwrap();
        let proxy = Proxy::in_front_of(&broker.url).await;
        let mq = acemq::connect(proxy.url_for(&broker.url)).await.unwrap();
        let outbox = MemoryOutboxStore::new();
        let relay = OutboxRelay::builder(&mq, outbox.clone()).build();
        // Opening the channel needs the broker's answers.
        outbox.add(&record(&queue));
        assert_eq!(relay.drain_once().await.unwrap(), 1);

        proxy.lose(Direction::ToClient);
        for _ in 0..100 {
            outbox.add(&record(&queue));
        }
        relay.start();

        let arrived = async || observer.inspect_queue(&queue).await.unwrap().unwrap().messages;
        eventually("the batch is in the queue", SOON, async || arrived().await > 100).await;
        assert_eq!(relay.published(), 1, "none of them is confirmed");
        observer.delete_queue(&queue).await.unwrap();
        observer.close().await.unwrap();
    }
}

// promise: OB-11
#[tokio::test(start_paused = true)]
async fn only_default_batch_of_started_relay_grows() {
    // The first two modes also hold their next batch.
    for (order, batch, claimed) in [
        (Relaxed, None, 2_000),
        (Relaxed, Some(100), 200),
        (PerOrderingKey, None, 2_000),
        (Strict, None, 100),
    ] {
        let broker = MemoryBroker::new();
        let mq = connected(&broker).await;
        let outbox = MemoryOutboxStore::new();
        (0..2_500).for_each(|_| outbox.add(&record("orders")));
        let builder = OutboxRelay::builder(&mq, outbox.clone()).order(order);
        let relay = batch.into_iter().fold(builder, |builder, size| builder.batch(size)).build();
        assert_eq!(relay.drain_once().await.unwrap(), 100);

        broker.block("low on memory");
        relay.start();
        let is_held = async || outbox.counts().await.unwrap().claimed == claimed;
        eventually("the batches are claimed", SOON, is_held).await;
    }
}
