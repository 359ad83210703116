//! Ordered consumers of classic queues.

use acemq::Queue;
use testkit::eventually;

use super::{Log, send_all};
use crate::{consumer::fixture::SOON, on_every_broker};

on_every_broker! {
    async fn ordered_consumer_reads_classic_and_exclusive_queues_also_after_a_pause(broker: Broker) {
        let mq = broker.client().await;
        let single_active: fn(Queue) -> Queue = |queue: Queue| queue.classic().single_active_consumer();
        for kind in [single_active, Queue::exclusive] {
            let name = broker.name("orders");
            mq.declare_queue(&kind(Queue::new(&*name))).await.unwrap();
            let log = Log::default();
            let handler = {
                let log = log.clone();
                move |message| log.clone().handle(message)
            };
            let builder = mq.consumer(&*name).concurrency(4).ordered_by_header("x-key");
            let consumer = builder.start(handler).await.unwrap();
            consumer.pause().await.unwrap();
            consumer.resume().await.unwrap();
            send_all(&mq.publisher("", &*name), 4, 5).await;
            eventually("all are handled", SOON, async || consumer.counters().acknowledged == 20).await;
            log.in_order(4, 5);
            consumer.close().await.unwrap();
            mq.delete_queue(&name).await.unwrap();
        }
        mq.close().await.unwrap();
    }
}
