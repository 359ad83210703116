//! Exchanges, queues and bindings after a broker restart.

use std::{convert::identity, time::Duration};

use acemq::{
    Client, ErrorKind, Exchange, Queue, Topology, connection::ConnectionState,
    health::HealthStatus, testing::MemoryBroker,
};
use testkit::{OwnBroker, eventually};

use crate::consumer::fixture::{SOON, next, recorder};

pub(super) async fn client() -> (MemoryBroker, Client) {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    (broker, mq)
}

/// Returns once the client has reconnected.
pub(super) async fn across(mq: &Client, restart: impl Future<Output = ()>) {
    // Opens the publishing connection, so that it is lost too.
    mq.send_to_queue("nobody", &0).allow_unroutable().await.unwrap();
    let connections = [mq.consuming(), mq.publishing()];
    restart.await;
    for mut connection in connections {
        let reconnected =
            async { while connection.changed().await != ConnectionState::Connected {} };
        tokio::time::timeout(SOON, reconnected).await.expect("the client reconnects");
    }
}

pub(super) async fn send(mq: &Client, exchange: &str, key: &str) -> Result<(), ErrorKind> {
    mq.publisher::<u32>(exchange, key).send(&1).await.map(drop).map_err(|error| error.kind())
}

pub(super) fn billing() -> Topology {
    Queue::new("billing").classic().into()
}

/// No queue has a consumer, like the wait queue behind a dead-letter exchange.
async fn assert_own_exchanges_recover(url: String, restart: impl Future<Output = ()>) {
    let mq = acemq::connect(url).await.unwrap();
    let topology = billing()
        .exchange(Exchange::topic("transient").transient())
        .exchange(Exchange::topic("auto-delete").transient().auto_delete())
        .exchange(Exchange::topic("unbound").transient())
        .exchange(Exchange::topic("upstream"))
        .bind("billing", "transient", "order.*")
        .bind("billing", "transient", "refund.*")
        .bind("billing", "auto-delete", "order.*")
        .bind_exchange("auto-delete", "upstream", "#")
        .queue(Queue::new("audit").transient())
        .bind("audit", "amq.topic", "order.*");
    mq.declare(&topology).await.unwrap();
    mq.unbind("billing", "transient", "refund.*").await.unwrap();

    across(&mq, restart).await;

    for exchange in ["transient", "auto-delete", "upstream", "amq.topic"] {
        assert_eq!(send(&mq, exchange, "order.placed").await, Ok(()), "{exchange}");
    }
    assert_eq!(send(&mq, "transient", "refund.paid").await, Err(ErrorKind::Unroutable));
    assert!(mq.exchange_exists("unbound").await.unwrap());
    assert_eq!(mq.health().await.status, HealthStatus::Up);
    mq.close().await.unwrap();
}

async fn assert_binding_waits_for_exchange(url: String, restart: impl Future<Output = ()>) {
    let start_publisher = async || {
        let publisher = acemq::connect(&*url).await.unwrap();
        publisher.declare(&Exchange::topic("orders").transient().into()).await.unwrap();
        publisher.close().await.unwrap();
    };
    start_publisher().await;
    let mq = acemq::connect(&*url).await.unwrap();
    let topology = billing().bind("billing", "orders", "order.*");
    mq.declare(&topology.bind("billing", "orders", "refund.*")).await.unwrap();
    let (record, mut seen) = recorder::<u32>();
    let _consumer = mq.consumer("billing").start(record).await.unwrap();

    across(&mq, restart).await;

    send(&mq, "", "billing").await.unwrap();
    assert_eq!(next(&mut seen).await.routing_key(), "billing");
    let health = mq.health().await;
    assert_eq!(health.status, HealthStatus::Degraded);
    assert!(format!("{health:?}").contains("orders"), "{health:?}");
    assert!(mq.is_ready());

    mq.unbind("billing", "orders", "refund.*").await.unwrap();
    start_publisher().await;
    eventually("the queue is bound", SOON, async || mq.health().await.status == HealthStatus::Up)
        .await;
    send(&mq, "orders", "order.placed").await.unwrap();
    assert_eq!(next(&mut seen).await.routing_key(), "order.placed");
    assert_eq!(send(&mq, "orders", "refund.paid").await, Err(ErrorKind::Unroutable));
    mq.close().await.unwrap();
}

// promise: BX-20
#[tokio::test(start_paused = true)]
async fn own_exchanges_recover_with_bindings() {
    let broker = MemoryBroker::new();
    assert_own_exchanges_recover(broker.url(), async { broker.restart() }).await;
}

// promise: BX-20
#[cfg(feature = "_all-tests")]
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn own_exchanges_recover_with_bindings_on_rabbitmq_3() {
    let mut broker = OwnBroker::start().await;
    assert_own_exchanges_recover(broker.url(), broker.restart()).await;
}

// promise: BX-20
#[tokio::test(start_paused = true)]
async fn binding_waits_for_foreign_exchange() {
    let broker = MemoryBroker::new();
    assert_binding_waits_for_exchange(broker.url(), async { broker.restart() }).await;
}

// promise: BX-20
#[cfg(feature = "_all-tests")]
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn binding_waits_for_foreign_exchange_on_rabbitmq_3() {
    let mut broker = OwnBroker::start().await;
    assert_binding_waits_for_exchange(broker.url(), broker.restart()).await;
}

#[tokio::test(start_paused = true)]
async fn durable_binding_removed_by_other_client_stays_removed() {
    let (broker, mq) = client().await;
    let other = acemq::connect(broker.url()).await.unwrap();
    mq.declare(&Exchange::topic("orders").into()).await.unwrap();
    for exchange in ["orders", "amq.topic"] {
        mq.declare(&billing().bind("billing", exchange, "#")).await.unwrap();
        other.unbind("billing", exchange, "#").await.unwrap();
    }
    across(&mq, async { broker.restart() }).await;
    for exchange in ["orders", "amq.topic"] {
        assert_eq!(send(&mq, exchange, "order.placed").await, Err(ErrorKind::Unroutable));
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_queue_leaves_health_up() {
    let (broker, mq) = client().await;
    let topology = billing().exchange(Exchange::topic("orders").transient());
    mq.declare(&topology.bind("billing", "orders", "#")).await.unwrap();
    acemq::connect(broker.url()).await.unwrap().delete_queue("billing").await.unwrap();
    across(&mq, async { broker.restart() }).await;
    assert_eq!(mq.health().await.status, HealthStatus::Up);
    assert_eq!(mq.inspect_queue("billing").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn unused_auto_delete_exchange_is_not_recovered() {
    for durability in [identity, Exchange::transient] {
        let (broker, mq) = client().await;
        let topology = billing()
            .exchange(durability(Exchange::topic("session").auto_delete()))
            .bind_exchange("session", "amq.topic", "#")
            .bind("billing", "session", "#");
        mq.declare(&topology).await.unwrap();
        mq.unbind("billing", "session", "#").await.unwrap();
        across(&mq, async { broker.restart() }).await;
        assert!(!mq.exchange_exists("session").await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn expiring_queue_recovers_while_consumed_or_recently_declared() {
    let (broker, mq) = client().await;
    for (name, minutes) in [("consumed", 1), ("recent", 60)] {
        let queue = Queue::new(name).transient().expires(Duration::from_mins(minutes));
        mq.declare(&Topology::from(queue).bind(name, "amq.direct", name)).await.unwrap();
    }
    let (record, _seen) = recorder::<u32>();
    let _consumer = mq.consumer("consumed").start(record).await.unwrap();
    tokio::time::sleep(Duration::from_mins(2)).await;
    across(&mq, async { broker.restart() }).await;
    for name in ["consumed", "recent"] {
        eventually(name, SOON, async || send(&mq, "amq.direct", name).await.is_ok()).await;
    }
}
