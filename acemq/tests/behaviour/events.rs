//! Typed events. Their names are constants, so each test has an in-memory broker of its own.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Client, ErrorKind, Event, Exchange, Message, OutboxRelay, Queue, Topology, consume::Router,
    outbox::MemoryOutboxStore, testing::MemoryBroker,
};
use serde::{Deserialize, Serialize};

const SOON: Duration = Duration::from_secs(30);

type Log = Arc<Mutex<Vec<String>>>;

#[derive(Serialize, Deserialize)]
struct Placed(u32);

impl Event for Placed {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";
}

#[derive(Serialize, Deserialize)]
struct Paid(u32);

impl Event for Paid {
    const EXCHANGE: &str = "payments";
    const TYPE: &str = "payment.received";
}

#[derive(Serialize, Deserialize)]
struct Viewed(u32);

impl Event for Viewed {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.viewed";
    const ALLOW_UNROUTABLE: bool = true;
}

async fn note<E: Serialize>(log: Log, message: Message<E>) -> anyhow::Result<()> {
    let (kind, body) =
        (message.envelope().message_type(), serde_json::to_string(message.payload())?);
    log.lock().unwrap().push(format!("{} {kind} {body}", message.exchange()));
    Ok(())
}

async fn client() -> (MemoryBroker, Client) {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    (broker, mq)
}

#[tokio::test]
async fn sent_recorded_and_batched_events_reach_their_handlers() {
    let ((broker, mq), log) = (client().await, Log::default());
    let router =
        Router::with_state(Arc::clone(&log)).on_event(note::<Placed>).on_event(note::<Paid>);
    let _consumer = mq.subscribe("billing", router).await.unwrap();

    mq.send(&Placed(1)).await.unwrap();
    mq.send(&Viewed(1)).await.unwrap();
    mq.event_publisher().send_all([&Paid(1), &Paid(2)]).await.unwrap();
    let outbox = MemoryOutboxStore::new();
    outbox.add(&mq.record(&Placed(2)).await.unwrap());
    assert_eq!(OutboxRelay::builder(&mq, outbox).build().drain().await.unwrap(), 1);

    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(
        *log.lock().unwrap(),
        [
            "orders order.placed 1",
            "payments payment.received 1",
            "payments payment.received 2",
            "orders order.placed 2",
        ]
    );
    assert!(broker.queue("billing.parked").unwrap().is_empty(), "only handled events are bound");
}

#[test]
fn router_topology_binds_events_and_lists_each_exchange_once() {
    let router: Router<Log> = Router::with_state(Log::default())
        .on_event(note::<Placed>)
        .on_event(note::<Paid>)
        .on_event(note::<Viewed>)
        .on("legacy", note::<String>);
    let queue = Queue::new("billing").dead_letters();
    let expected = Topology::new()
        .exchange(Exchange::topic("orders"))
        .exchange(Exchange::topic("payments"))
        .queue(queue.clone())
        .bind("billing", "orders", "order.placed")
        .bind("billing", "payments", "payment.received")
        .bind("billing", "orders", "order.viewed");
    assert_eq!(router.topology(queue), expected);
    expected.check().unwrap();
}

#[tokio::test]
async fn event_without_subscriber_fails_unless_allowed() {
    let (_broker, mq) = client().await;
    mq.declare(&Exchange::topic(Placed::EXCHANGE).into()).await.unwrap();
    assert_eq!(mq.send(&Placed(1)).await.unwrap_err().kind(), ErrorKind::Unroutable);
    mq.send(&Viewed(1)).await.unwrap();
    mq.event_publisher().send(&Viewed(2)).await.unwrap();

    let outbox = MemoryOutboxStore::new();
    outbox.add(&mq.record(&Placed(1)).await.unwrap());
    outbox.add(&mq.record(&Viewed(1)).await.unwrap());
    let relay = OutboxRelay::builder(&mq, outbox).build();
    relay.drain().await.unwrap();
    assert_eq!((relay.published(), relay.failed()), (1, 1));
}

#[tokio::test]
async fn two_handlers_for_one_event_fail_to_start() {
    let (_broker, mq) = client().await;
    let router = Router::with_state(Log::default()).on_event(note::<Paid>).on_event(note::<Paid>);
    assert_eq!(mq.subscribe("billing", router).await.unwrap_err().kind(), ErrorKind::Config);
}

#[tokio::test]
async fn event_to_queue_keeps_type_and_key_and_reaches_one_subscriber() {
    #[derive(Serialize, Deserialize)]
    struct Changed(u32);

    impl Event for Changed {
        const EXCHANGE: &str = "products";
        const TYPE: &str = "product.changed";
        const ALLOW_UNROUTABLE: bool = true;

        fn ordering_key(&self) -> Option<String> {
            Some(self.0.to_string())
        }
    }

    async fn note_key(log: Log, message: Message<Changed>) -> anyhow::Result<()> {
        let key = message.envelope().ordering_key().unwrap_or_default();
        log.lock().unwrap().push(format!("{} {key}", message.queue()));
        Ok(())
    }

    let ((broker, mq), log) = (client().await, Log::default());
    let router = || Router::with_state(Arc::clone(&log)).on_event(note_key);
    let _search = mq.subscribe("search", router()).await.unwrap();
    let _prices = mq.subscribe("prices", router()).await.unwrap();

    let search = mq.event_publisher().to_queue("search");
    search.send(&Changed(1)).await.unwrap();
    let outbox = MemoryOutboxStore::new();
    outbox.add(&search.record(&Changed(2)).await.unwrap());
    assert_eq!(OutboxRelay::builder(&mq, outbox).build().drain().await.unwrap(), 1);
    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(*log.lock().unwrap(), ["search 1", "search 2"]);

    let missing = search.to_queue("missing");
    assert_eq!(missing.send(&Changed(3)).await.unwrap_err().kind(), ErrorKind::Unroutable);
}
