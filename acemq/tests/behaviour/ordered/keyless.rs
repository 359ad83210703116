//! Messages without an ordering key at an ordered consumer.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{Client, Event, Message, consume::Router, pipeline::Pipeline, testing::MemoryBroker};
use testkit::eventually;

use crate::consumer::fixture::SOON;

const WARNING: [&str; 2] = ["WARN", "no ordering key"];
/// The first order whose event has no key.
const WITHOUT_KEY: u32 = 100;

#[derive(serde::Serialize, serde::Deserialize)]
struct Placed(u32);

impl Event for Placed {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";

    fn ordering_key(&self) -> Option<String> {
        (self.0 < WITHOUT_KEY).then(|| self.0.to_string())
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

/// A change of an order. Order 0 has no key, and the key of order 9 panics.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Changed {
    order: u32,
    version: u32,
}

impl Event for Changed {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.changed";

    fn ordering_key(&self) -> Option<String> {
        assert_ne!(self.order, 9, "on purpose");
        (self.order != 0).then(|| self.order.to_string())
    }
}

type Handled = Arc<Mutex<Vec<Changed>>>;

/// The first version of each order fails once.
async fn apply(handled: Handled, change: Message<Changed>) -> anyhow::Result<()> {
    anyhow::ensure!(change.payload().version != 1 || change.attempt() > 1, "not yet");
    handled.lock().unwrap().push(*change.payload());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn event_without_key_header_stays_before_later_event_of_its_key() {
    let (broker, mq) = client().await;
    let handled = [Handled::default(), Handled::default()];
    let subscribe = |queue, handled: &Handled| {
        mq.subscribe(queue, Router::with_state(Arc::clone(handled)).on_event(apply)).concurrency(4)
    };
    let _plain = subscribe("plain", &handled[0]).ordered().await.unwrap();
    let _split = subscribe("split", &handled[1]).partitions(4).await.unwrap();
    let without_key = mq.publisher(Changed::EXCHANGE, Changed::TYPE);
    for order in 1..=8 {
        without_key.send(&Changed { order, version: 1 }).await.unwrap();
        mq.send(&Changed { order, version: 2 }).await.unwrap();
    }
    broker.wait_until_idle(Duration::from_secs(60)).await.unwrap();
    for handled in handled {
        let handled = handled.lock().unwrap();
        for order in 1..=8 {
            let of_order = handled.iter().filter(|change| change.order == order);
            assert_eq!(Vec::from_iter(of_order.map(|change| change.version)), [1, 2]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn event_whose_payload_gives_no_key_is_not_dead_lettered() {
    let (broker, mq) = client().await;
    let handled = Handled::default();
    let router = Router::with_state(Arc::clone(&handled)).on_event(apply);
    let consumer = mq.subscribe("shipping", router).ordered().await.unwrap();
    let changes = [Changed { order: 0, version: 1 }, Changed { order: 9, version: 2 }];
    mq.publisher(Changed::EXCHANGE, Changed::TYPE).send_all(&changes).await.unwrap();
    broker.wait_until_idle(Duration::from_secs(60)).await.unwrap();
    assert_eq!(*handled.lock().unwrap(), changes);

    // A shape that only a later release can read waits for it.
    mq.publisher(Changed::EXCHANGE, Changed::TYPE).send(&[true]).await.unwrap();
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    assert!(consumer.counters().retried > 10);
    assert_eq!((consumer.counters().parked, consumer.counters().dead_lettered), (0, 0));
}

async fn send_without_keys(broker: &MemoryBroker, mq: &Client) {
    for order in WITHOUT_KEY..WITHOUT_KEY + 3 {
        mq.send(&Placed(order)).await.unwrap();
    }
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
async fn ordered_batches_warn_once_about_missing_key() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let (broker, mq) = client().await;
    let router = Router::new().on_event(async |_: Vec<Message<Placed>>| anyhow::Ok(()));
    let batches = mq.subscribe("batches", router).ordered().batch(100, Duration::from_millis(20));
    let _batches = batches.await.unwrap();
    send_without_keys(&broker, &mq).await;
    assert_eq!(log.lines_with(&["WARN", "no ordering key", "batch"]).len(), 1);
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
