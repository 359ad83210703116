//! Messages without an ordering key at an ordered consumer.

use std::time::Duration;

use acemq::{Client, Event, Message, consume::Router, pipeline::Pipeline, testing::MemoryBroker};
use testkit::eventually;

use crate::consumer::fixture::SOON;

const WARNING: [&str; 2] = ["WARN", "no ordering key"];

#[derive(serde::Serialize, serde::Deserialize)]
struct Placed(u32);

impl Event for Placed {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";

    fn ordering_key(&self) -> Option<String> {
        Some(self.0.to_string())
    }
}

async fn client() -> (MemoryBroker, Client) {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    (broker, mq)
}

fn router() -> Router {
    Router::new().on_event(async |_: Message<Placed>| anyhow::Ok(()))
}

/// A typed publisher does not read the event's key.
async fn send_without_keys(broker: &MemoryBroker, mq: &Client) {
    let publisher = mq.publisher(Placed::EXCHANGE, Placed::TYPE);
    publisher.send_all([&Placed(1), &Placed(2), &Placed(3)]).await.unwrap();
    broker.wait_until_idle(Duration::from_secs(60)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn ordered_consumer_with_several_handlers_warns_once_about_missing_key() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let (broker, mq) = client().await;
    let _plain = mq.subscribe("plain", router()).ordered().concurrency(4).await.unwrap();
    let _split = mq.subscribe("split", router()).concurrency(4).partitions(2).await.unwrap();
    mq.send(&Placed(1)).await.unwrap();
    broker.wait_until_idle(Duration::from_secs(60)).await.unwrap();
    assert_eq!(log.lines_with(&WARNING), [""; 0]);

    send_without_keys(&broker, &mq).await;
    for queue in ["queue=plain", "queue=split"] {
        assert_eq!(log.lines_with(&["WARN", "no ordering key", queue]).len(), 1, "{queue}");
    }
}

#[tokio::test(start_paused = true)]
async fn consumer_that_needs_no_key_does_not_warn() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let (broker, mq) = client().await;
    let single = mq.subscribe("single", router()).ordered().await.unwrap();
    let _unordered = mq.subscribe("unordered", router()).concurrency(4).await.unwrap();
    let _split = mq.subscribe("split", router()).partitions(2).await.unwrap();
    send_without_keys(&broker, &mq).await;
    assert_eq!(single.counters().acknowledged, 3);
    assert_eq!(log.lines_with(&WARNING), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn ordered_pipeline_separates_runs_by_key_of_send_and_warns_without_one() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let (_broker, mq) = client().await;
    let ship = async |order: Message<Placed>| {
        anyhow::ensure!(order.payload().0 != 0, "out of stock");
        Ok(())
    };
    let steps = Pipeline::builder(&mq, "shipping").last("ship", ship).ordered().concurrency(4);
    let line = steps.start().await.unwrap();
    for order in [0, 1, 2] {
        line.send(&Placed(order)).ordering_key(order.to_string()).await.unwrap();
    }
    eventually("the others complete", SOON, async || line.counters().completed == 2).await;
    assert_eq!(log.lines_with(&WARNING), [""; 0]);

    line.send(&Placed(3)).await.unwrap();
    eventually("it completes", SOON, async || line.counters().completed == 3).await;
    assert_eq!(log.lines_with(&WARNING).len(), 1);
}
