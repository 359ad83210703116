//! RabbitMQ nodes for fault tests.

use std::{
    slice::from_ref,
    time::{Duration, Instant},
};

use acemq::{Queue, RetryPolicy};
use testkit::{BrokerOptions, BrokerVersion, Node, OwnBroker};

use crate::load::Load;

/// Generous, for a machine whose cores are all busy.
pub(crate) const SOON: Duration = Duration::from_secs(60);
/// A peer that is silent for two intervals counts as lost.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

/// A private node.
pub(crate) async fn own(version: BrokerVersion) -> OwnBroker {
    OwnBroker::start_with(BrokerOptions { version, ..BrokerOptions::default() }).await
}

/// A node for tests that add their own users, virtual hosts and queues, and neither stop nor fill it.
pub(crate) async fn shared(version: BrokerVersion) -> Node {
    Node::managed(version).await
}

/// An address with a short heartbeat.
pub(crate) fn with_heartbeat(url: &str) -> String {
    format!("{url}?heartbeat={}", HEARTBEAT.as_secs())
}

pub(crate) fn retries() -> RetryPolicy {
    RetryPolicy::fixed(5, Duration::from_millis(20))
}

/// Declares a quorum queue with its auxiliary queues, and makes the node persist them. A killed
/// node may lose its latest declarations.
pub(crate) async fn declare(broker: &OwnBroker, queue: &str) {
    let mq = acemq::connect(broker.url()).await.unwrap();
    // Otherwise a consumer declares the delay queue when its retries overflow, maybe just before a kill.
    let overflow = retries().wait_in_broker_from(Duration::from_millis(1));
    mq.declare_queue(&Queue::new(queue).dead_letters().retries(overflow)).await.unwrap();
    mq.close().await.unwrap();
    broker.sync_declarations().await;
}

/// Generates a test for RabbitMQ 3.x and 4.x, on a private node or on one shared by non-destructive
/// tests.
#[macro_export]
macro_rules! on_both {
    ($($(#[$attribute:meta])* async fn $name:ident($broker:ident: $kind:ty) from $node:ident $body:block)*) => {$(
        $(#[$attribute])*
        mod $name {
            use super::*;

            async fn behaviour($broker: $kind) $body

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs RabbitMQ"]
            async fn on_rabbitmq_3() {
                let node = $crate::node::$node(testkit::BrokerVersion::V3).await;
                behaviour(node).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs RabbitMQ"]
            async fn on_rabbitmq_4() {
                let node = $crate::node::$node(testkit::BrokerVersion::V4).await;
                behaviour(node).await;
            }
        }
    )*};
}

on_both! {
    // The cycles cannot assert this: a busy machine misses their short heartbeat.
    async fn broker_pause_within_heartbeat_keeps_connection(
        broker: OwnBroker
    ) from own {
        declare(&broker, "orders").await;
        let url = format!("{}?heartbeat=10", broker.url());
        let load = Load::start("orders", from_ref(&url), from_ref(&url)).await;
        load.flows().await;
        load.watch();
        let paused = Instant::now();
        broker.pause();
        tokio::time::sleep(HEARTBEAT).await;
        broker.resume();
        load.flows().await;
        assert!(paused.elapsed() >= HEARTBEAT);
        assert!(!load.was_lost().await, "a connection was given up too early");
        let totals = load.end(&broker).await;
        assert_eq!((totals.ambiguous, totals.refused), (0, 0), "{totals}");
    }
}
