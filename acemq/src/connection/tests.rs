//! Tests that need private state: permits and connection attempts.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    task::{Context, Waker},
    time::Duration,
};

use testkit::eventually;

use super::{
    Client, ConnectionRole, connect, events::EventSender, supervisor::ConnectionSupervisor,
};
use crate::{
    error::Result,
    telemetry::ConnectionMeter,
    topology::Queue,
    transport::{DialOptions, Link, MemoryBroker, MemoryTransport, Transport},
    util::{BoxFuture, clock::Clock},
};

const PERMITS: usize = 5;
const SOON: Duration = Duration::from_secs(20);

async fn all_permits_are_back(client: &Client) {
    eventually("no publish is outstanding", SOON, async || {
        client.0.permits.available_permits() == PERMITS
    })
    .await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn cancelled_send_releases_permit() {
    let memory = MemoryBroker::new();
    for url in [testkit::amqp_url(), testkit::amqp4_url(), memory.url()] {
        let client = connect(url).max_outstanding_publishes(PERMITS).await.unwrap();
        let queue = testkit::unique("orders");
        client.declare_queue(&Queue::new(&*queue)).await.unwrap();
        for polls in 0..20 {
            let payload = "o-1";
            let mut send = pin!(client.send_to_queue(&queue, payload).into_future());
            for _ in 0..polls {
                let waker = Waker::noop();
                if send.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        all_permits_are_back(&client).await;
        client.send_to_queue(&queue, "o-2").await.unwrap();
        client.delete_queue(&queue).await.unwrap();
        client.close().await.unwrap();
    }
}

#[tokio::test]
async fn failed_publish_releases_permit() {
    let broker = MemoryBroker::new();
    let short = || {
        connect(broker.url())
            .max_outstanding_publishes(PERMITS)
            .confirm_timeout(Duration::from_millis(20))
            .blocked_timeout(Duration::from_millis(40))
    };
    let client = short().await.unwrap();
    client.declare_queue(&Queue::new("orders")).await.unwrap();

    client.send_to_queue("nobody", "o-1").await.unwrap_err();
    client.publisher::<u32>("no-exchange", "key").send(&1).await.unwrap_err();
    all_permits_are_back(&client).await;

    broker.block("low on memory");
    let sends = (0..20).map(|_| client.send_to_queue("orders", "o-2").into_future());
    for sent in futures_util::future::join_all(sends).await {
        sent.unwrap_err();
    }
    all_permits_are_back(&client).await;

    // The broker blocks a connection only after its first publish.
    let other = short().await.unwrap();
    assert!(other.send_to_queue("orders", "o-3").await.unwrap_err().may_have_been_published());
    // An unconfirmed publish keeps its permit.
    assert_eq!(other.0.permits.available_permits(), PERMITS - 1);
    broker.unblock();
    all_permits_are_back(&other).await;

    broker.block("low on disk");
    let other = short().await.unwrap();
    assert!(other.send_to_queue("orders", "o-4").await.unwrap_err().may_have_been_published());
    broker.drop_connections();
    all_permits_are_back(&other).await;
}

/// A transport whose connections end immediately.
#[derive(Debug)]
struct EndsAtOnce {
    broker: MemoryBroker,
    transport: MemoryTransport,
    dials: AtomicU32,
}

impl EndsAtOnce {
    fn new() -> Arc<Self> {
        let broker = MemoryBroker::new();
        let transport = MemoryTransport::new(&broker.url()["memory://".len()..]).unwrap();
        Arc::new(Self { broker, transport, dials: AtomicU32::new(0) })
    }
}

impl Transport for EndsAtOnce {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn dial(&self, options: DialOptions) -> BoxFuture<'_, Result<Arc<dyn Link>>> {
        Box::pin(async move {
            self.dials.fetch_add(1, Ordering::SeqCst);
            let link = self.transport.dial(options).await;
            self.broker.drop_connections();
            link
        })
    }
}

#[tokio::test(start_paused = true)]
async fn flapping_connection_reconnects_with_backoff() {
    let transport = EndsAtOnce::new();
    let supervisor = ConnectionSupervisor::new(
        (ConnectionRole::Publishing, &Arc::new(EventSender::new(Clock::start()))),
        Arc::<EndsAtOnce>::clone(&transport),
        DialOptions {
            connection_name: "test".to_owned(),
            step_timeout: Duration::from_secs(10),
            body_max: None,
            publishes: true,
        },
        ConnectionMeter::new("test", "publishing"),
    );
    supervisor.connect().await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let dials = transport.dials.load(Ordering::SeqCst);
    assert!((8..20).contains(&dials), "{dials} dials in a minute");
}

#[tokio::test]
async fn client_accepts_duration_max_timeouts() {
    let client = connect(MemoryBroker::new().url())
        .connect_timeout(Duration::MAX)
        .confirm_timeout(Duration::MAX)
        .blocked_timeout(Duration::MAX)
        .drain_timeout(Duration::MAX)
        .await
        .unwrap();
    client.declare_queue(&Queue::new("q")).await.unwrap();
    client.send_to_queue("q", "m").await.unwrap();
    client.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn closing_with_unconfirmed_publishes_logs_a_warning() {
    let broker = MemoryBroker::new();
    let client = connect(broker.url()).without_confirms().await.unwrap();
    client.declare_queue(&Queue::new("orders")).await.unwrap();
    broker.block("low on memory");
    client.send_to_queue("orders", "o-1").await.unwrap();
    let (log, _guard) = testkit::logs::of_this_thread();
    client.close().await.unwrap();
    assert_eq!(log.lines_with(&["WARN", "unconfirmed publishes"]).len(), 1);
}
