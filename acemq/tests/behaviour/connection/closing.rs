//! The order in which a closing client stops its components.

use std::time::Duration;

use acemq::{HandlerError, Message, Queue};

use crate::{consumer::fixture::Fixture, support::Broker};

#[tokio::test(start_paused = true)]
async fn draining_handler_gets_reply_from_responder_of_its_client() {
    let broker = Broker::memory();
    let Fixture { mq, queue } = Fixture::new(&broker).await;
    mq.declare_queue(&Queue::new("prices").dead_letters()).await.unwrap();
    let price = async |_: Message<String>| Ok::<_, HandlerError>(250);
    let _responder = mq.consumer("prices").respond(price).await.unwrap();
    let requester = mq.requester().await.unwrap();
    let (started, mut has_started) = tokio::sync::mpsc::unbounded_channel();
    let client = mq.clone();
    let handler = move |order: Message<String>| {
        let (client, prices) = (client.clone(), requester.to::<String, u32>("", "prices"));
        started.send(()).unwrap();
        async move {
            client.closing().await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(prices.request(order.payload()).await?, 250);
            Ok(())
        }
    };
    let consumer = mq.consumer(&*queue).start(handler).await.unwrap();
    mq.send_to_queue(&queue, "book").await.unwrap();
    has_started.recv().await.unwrap();
    mq.close().await.unwrap();
    assert_eq!(consumer.counters().acknowledged, 1);
}
