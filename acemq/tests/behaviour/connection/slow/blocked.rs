//! Connections blocked by a resource alarm.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{
    Client, ErrorKind, HandlerError, Message, Queue, connection::ConnectionState,
    health::HealthStatus, testing::MemoryBroker,
};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, eventually};
use tokio::time::Instant;

const SOON: Duration = Duration::from_secs(30);

enum Broker {
    Memory(MemoryBroker),
    RabbitMq(Box<OwnBroker>),
}

impl Broker {
    fn url(&self) -> String {
        match self {
            Self::Memory(broker) => broker.url(),
            Self::RabbitMq(broker) => broker.url(),
        }
    }

    async fn block(&self) {
        match self {
            Self::Memory(broker) => broker.block("low on memory"),
            // Raises the alarm directly, because the node's monitor needs /proc.
            Self::RabbitMq(broker) => {
                alarm(broker, "set_alarm({{resource_limit, memory, node()}, []})").await
            }
        }
    }

    async fn unblock(&self) {
        match self {
            Self::Memory(broker) => broker.unblock(),
            Self::RabbitMq(broker) => {
                alarm(broker, "clear_alarm({resource_limit, memory, node()})").await
            }
        }
    }

    async fn client(&self) -> Client {
        acemq::connect(self.url())
            .confirm_timeout(Duration::from_secs(1))
            .blocked_timeout(Duration::from_secs(2))
            .drain_timeout(Duration::from_secs(2))
            .await
            .unwrap()
    }
}

async fn alarm(broker: &OwnBroker, call: &str) {
    broker.ctl(&["eval", &format!("rabbit_alarm:{call}.")]).await;
}

async fn blocked_publish_is_bounded(broker: Broker) {
    let mq = broker.client().await;
    mq.declare_queue(&Queue::new("orders").classic()).await.unwrap();
    mq.declare_queue(&Queue::new("late").classic()).await.unwrap();
    for n in 0..20 {
        mq.send_to_queue("orders", &n.to_string()).await.unwrap();
    }
    let fresh = broker.client().await;
    broker.block().await;

    // A connection is notified only after it has published.
    let started = Instant::now();
    let written = fresh.send_to_queue("late", "o-1").await.unwrap_err();
    assert_eq!(written.kind(), ErrorKind::Blocked, "{written}");
    assert!(written.may_have_been_published() && written.is_transient());
    assert!(written.to_string().ends_with("it may have been published"), "{written}");
    assert!(written.to_string().contains("low on memory"), "{written}");
    assert!(started.elapsed() >= Duration::from_secs(2));
    assert_eq!(fresh.publishing().current(), ConnectionState::Blocked("low on memory".to_owned()));

    // A blocked connection is still connected.
    assert_eq!(fresh.blocked_reason().as_deref(), Some("low on memory"));
    let health = fresh.health().await;
    assert_eq!(health.status, HealthStatus::Up, "{health}");
    assert_eq!(
        health.components[0].detail.as_deref(),
        Some("the broker has blocked this connection; publishing is paused: low on memory")
    );
    assert!(fresh.is_ready() && fresh.is_live());

    // This message is never written.
    let unwritten = fresh.send_to_queue("late", "o-2").await.unwrap_err();
    assert_eq!(unwritten.kind(), ErrorKind::Blocked, "{unwritten}");
    assert!(!unwritten.may_have_been_published());
    assert!(unwritten.to_string().ends_with("it was not published"), "{unwritten}");

    // Consuming and acking continue.
    let handled = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&handled);
    let consumer = mq
        .consumer::<String>("orders")
        .start(move |_: Message<String>| {
            counted.fetch_add(1, Ordering::SeqCst);
            async { Ok::<_, HandlerError>(()) }
        })
        .await
        .unwrap();
    eventually("everything is handled and acked", SOON, async || {
        consumer.counters().acknowledged == 20
    })
    .await;
    assert_eq!(handled.load(Ordering::SeqCst), 20);

    // Closing is bounded, even with a publish in flight.
    let other = broker.client().await;
    let sending = {
        let other = other.clone();
        tokio::spawn(async move { other.send_to_queue("late", "o-3").await })
    };
    eventually("the other client is blocked", SOON, async || {
        matches!(other.publishing().current(), ConnectionState::Blocked(_))
    })
    .await;
    let started = Instant::now();
    other.close().await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    sending.await.unwrap().unwrap_err();

    // A waiting publish resumes when the alarm clears.
    let waiting = fresh.send_to_queue("late", "o-4").into_future();
    let (sent, ()) = tokio::join!(waiting, broker.unblock());
    match sent {
        // Lifting an alarm can take longer than the message waits.
        Err(error) => assert_eq!(error.kind(), ErrorKind::Blocked, "{error}"),
        Ok(receipt) => assert!(receipt.confirmed()),
    }
    fresh.publishing().wait_for(|state| *state == ConnectionState::Connected).await;
    fresh.send_to_queue("late", "o-5").await.unwrap();
    mq.send_to_queue("late", "o-6").await.unwrap();
    fresh.close().await.unwrap();
    mq.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_memory_blocked_publish_is_bounded() {
    blocked_publish_is_bounded(Broker::Memory(MemoryBroker::new())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn on_rabbitmq_3_blocked_publish_is_bounded() {
    let broker = OwnBroker::start().await;
    blocked_publish_is_bounded(Broker::RabbitMq(Box::new(broker))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn on_rabbitmq_4_blocked_publish_is_bounded() {
    let options = BrokerOptions { version: BrokerVersion::V4, ..BrokerOptions::default() };
    let broker = OwnBroker::start_with(options).await;
    blocked_publish_is_bounded(Broker::RabbitMq(Box::new(broker))).await;
}

#[tokio::test(start_paused = true)]
async fn confirm_timeout_is_suspended_while_blocked() {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    broker.block("low on disk");
    let started = Instant::now();
    // The first is written, the second is not; both outlast the confirm timeout of ten seconds.
    let sends = ["o-2", "o-3"].map(|order| mq.send_to_queue("orders", order).into_future());
    let (sent, ()) = tokio::join!(futures_util::future::join_all(sends), async {
        tokio::time::sleep(Duration::from_secs(29)).await;
        broker.unblock();
    });
    assert!(sent.iter().all(Result::is_ok), "{sent:?}");
    assert_eq!(started.elapsed(), Duration::from_secs(29));
}

#[tokio::test(start_paused = true)]
async fn send_waiting_for_permit_uses_blocked_timeout() {
    // Both exceed the confirm timeout of 10 s, and the second also the blocked timeout of 30 s.
    for (seconds, expected) in [(25, Ok(())), (35, Err(ErrorKind::Blocked))] {
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).max_outstanding_publishes(1).await.unwrap();
        mq.declare_queue(&Queue::new("orders")).await.unwrap();
        broker.block("low on memory");
        let send = async |order| mq.send_to_queue("orders", order).await.map(drop);
        let alarm = async {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            broker.unblock();
        };
        let (first, second, ()) = tokio::join!(send("o-1"), send("o-2"), alarm);
        assert_eq!([first, second].map(|sent| sent.map_err(|error| error.kind())), [expected; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn blocked_timeout_counts_from_start_of_block() {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let (orders, requester) = (mq.publisher::<u8>("", "orders"), mq.requester().await.unwrap());
    let scheduler = mq.scheduler().await.unwrap();
    // The second block gets the full timeout again.
    for _ in 0..2 {
        broker.block("low on memory");
        let started = Instant::now();
        let later = async {
            tokio::time::sleep(Duration::from_secs(20)).await;
            broker.block("low on memory & disk");
            orders.send(&2).await
        };
        let (first, later) = tokio::join!(orders.send(&1).into_future(), later);
        assert_eq!(first.unwrap_err().kind(), ErrorKind::Blocked);
        let batch = orders.send_all([&4]).await.unwrap_err();
        assert_eq!(batch.results()[0].as_ref().unwrap_err().kind(), ErrorKind::Blocked);
        for error in [
            later.unwrap_err(),
            orders.send(&3).await.unwrap_err(),
            requester.to::<u8, u8>("", "orders").request(&5).await.unwrap_err(),
            scheduler.after(Duration::from_secs(5), "", "orders", &6).await.unwrap_err(),
        ] {
            assert_eq!(error.kind(), ErrorKind::Blocked, "{error}");
            assert!(!error.may_have_been_published(), "{error}");
        }
        assert!((30_000..=30_040).contains(&started.elapsed().as_millis()));

        // A retry loop must not keep other tasks from running.
        let operator = broker.clone();
        tokio::spawn(async move { operator.unblock() });
        let mut attempts = 1;
        while orders.send(&7).await.is_err() {
            attempts += 1;
            assert!(attempts < 100, "the loop starves the runtime");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dead_letter_gets_own_timeout_late_in_block() {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
    mq.send_to_queue("orders", &1).await.unwrap();
    broker.block("low on memory");
    mq.send_to_queue("orders.parked", &2).await.unwrap_err();

    let calls = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&calls);
    let consumer = mq.consumer::<u8>("orders").start(move |_: Message<u8>| {
        counted.fetch_add(1, Ordering::SeqCst);
        async { Err::<(), _>(HandlerError::from(acemq::fatal("invalid order"))) }
    });
    let consumer = consumer.await.unwrap();
    tokio::time::sleep(Duration::from_secs(29)).await;
    broker.unblock();
    eventually("it is dead-lettered", SOON, async || consumer.counters().rejected == 1).await;
    assert_eq!(calls.load(Ordering::SeqCst), 1);
}
