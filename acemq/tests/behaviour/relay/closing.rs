//! Relay shutdown.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{
    ErrorKind, HandlerError, Message, OutboxRelay, Queue,
    outbox::{MemoryOutboxStore, RelayState},
    testing::MemoryBroker,
};
use tokio::time::{Instant, sleep};

use super::fixture::{connected, in_queue, pending, record};

// promise: OB-11
#[tokio::test(start_paused = true)]
async fn close_finishes_current_batch_only() {
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    let outbox = MemoryOutboxStore::new();
    for _ in 0..50 {
        outbox.add(&record("orders"));
    }
    broker.block("low on memory");
    let relay = OutboxRelay::builder(&mq, outbox.clone()).batch(20).start();
    sleep(Duration::from_secs(1)).await;
    let unblock = async {
        sleep(Duration::from_secs(5)).await;
        broker.unblock();
    };
    let (closed, ()) = tokio::join!(relay.close(), unblock);
    closed.unwrap();
    assert_eq!((relay.published(), in_queue(&broker)), (20, 20));
    assert_eq!(pending(&outbox).await, 30);
    // The next batch, claimed meanwhile, was released.
    let rest = OutboxRelay::builder(&mq, outbox.clone()).build();
    assert_eq!(rest.drain().await.unwrap(), 30);
}

#[tokio::test(start_paused = true)]
async fn drain_timeout_cuts_off_batch() {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).drain_timeout(Duration::from_secs(2)).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let outbox = MemoryOutboxStore::new();
    outbox.add(&record("orders"));
    broker.block("low on memory");
    let relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    sleep(Duration::from_secs(1)).await;
    let started = Instant::now();
    assert_eq!(relay.close().await.unwrap_err().kind(), ErrorKind::Timeout);
    assert_eq!(started.elapsed(), Duration::from_secs(2));
    assert_eq!(relay.state(), RelayState::Stopped);
    relay.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn relay_close_never_hangs() {
    let mq = connected(&MemoryBroker::new()).await;
    let relay = || OutboxRelay::builder(&mq, MemoryOutboxStore::new());
    let started = Instant::now();
    // Closes before the start, twice, and concurrently.
    let built = relay().build();
    built.close().await.unwrap();
    built.start();
    assert_eq!(built.state(), RelayState::Stopped);
    let running = relay().start();
    let (one, two) = tokio::join!(running.close(), running.close());
    one.unwrap();
    two.unwrap();
    running.close().await.unwrap();
    // Dropped before its task was ever polled, while the client closes.
    let dropped = relay().start();
    let closing = tokio::spawn({
        let mq = mq.clone();
        async move { mq.close().await }
    });
    drop(dropped);
    closing.await.unwrap().unwrap();
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
}

// promise: OB-31
#[tokio::test(start_paused = true)]
async fn client_closes_relays_and_consumers_before_links() {
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    let outbox = MemoryOutboxStore::new();
    let relay = Arc::new(OutboxRelay::builder(&mq, outbox.clone()).start());
    let (seen, publisher) = (Arc::clone(&relay), mq.clone());
    let handled = Arc::new(AtomicU32::new(0));
    let count = Arc::clone(&handled);
    let consumer = mq
        .consumer::<String>("orders")
        .start(move |_: Message<String>| {
            let (relay, mq, count) = (Arc::clone(&seen), publisher.clone(), Arc::clone(&count));
            async move {
                // The client closes its connections only after the relay has stopped.
                while relay.state() != RelayState::Stopped {
                    sleep(Duration::from_millis(10)).await;
                }
                mq.send_to_queue("answers", "done").await?;
                count.fetch_add(1, Ordering::SeqCst);
                Ok::<_, HandlerError>(())
            }
        })
        .await
        .unwrap();
    mq.declare_queue(&Queue::new("answers")).await.unwrap();
    mq.send_to_queue("orders", "o-1").await.unwrap();
    sleep(Duration::from_secs(1)).await;

    mq.close().await.unwrap();

    assert_eq!(handled.load(Ordering::SeqCst), 1);
    assert_eq!(consumer.counters().acknowledged, 1);
    assert_eq!(broker.queue("answers").unwrap().len(), 1);
    assert_eq!(relay.state(), RelayState::Stopped);
}

// promise: OB-31
#[tokio::test(start_paused = true)]
async fn close_beside_slow_relay_starts_no_handler() {
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    mq.publisher("", "orders").send_all(&[1, 2, 3]).await.unwrap();
    let slow = async |_: Message<u32>| {
        sleep(Duration::from_secs(3)).await;
        Ok(())
    };
    let consumer = mq.consumer("orders").start(slow).await.unwrap();
    let outbox = MemoryOutboxStore::new();
    outbox.add(&record("orders"));
    broker.block("low on memory");
    let relay = OutboxRelay::builder(&mq, outbox).start();
    sleep(Duration::from_secs(1)).await;
    let unblock = async {
        sleep(Duration::from_secs(19)).await;
        broker.unblock();
    };
    let (closed, ()) = tokio::join!(mq.close(), unblock);
    closed.unwrap();
    assert_eq!((consumer.counters().acknowledged, relay.published(), in_queue(&broker)), (1, 1, 3));
}
