//! Closing and dropping.

use std::{
    collections::HashSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use acemq::{
    ErrorKind, HandlerError, Message, RetryPolicy,
    consume::ConsumerState,
    idempotency::{IdempotencyStore, MemoryIdempotencyStore},
};
use testkit::{Proxy, eventually};
use tokio::sync::Semaphore;

use crate::{
    consumer::fixture::{Fixture, SOON, next, recorder},
    on_every_broker,
    support::Broker,
};

const VERY_LONG: Duration = Duration::from_secs(1_000);

/// A handler that waits for a permit and records the messages that it finishes.
#[derive(Clone)]
struct Slow {
    permits: Arc<Semaphore>,
    finished: Arc<Mutex<HashSet<String>>>,
}

impl Slow {
    fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(0)), finished: Arc::default() }
    }

    async fn handle(self, message: Message<String>) -> Result<(), HandlerError> {
        self.permits.acquire().await?.forget();
        self.finished.lock().unwrap().insert(message.id().to_owned());
        Ok(())
    }
}

/// Sets a flag when it is dropped.
struct Flag(Arc<AtomicBool>);

impl Drop for Flag {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

on_every_broker! {
    async fn close_at_prefetch_1_requeues_next_message_as_redelivered(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        fixture.send("o-1").await;
        fixture.send("o-2").await;
        // `take` closes during its handler, whose ack lets the broker deliver the next message.
        assert!(!fixture.take(&fixture.queue).await.redelivered());
        let second = fixture.take(&fixture.queue).await;
        assert_eq!(&second.payload()[..], b"\"o-2\"");
        assert_eq!((second.redelivered(), second.attempt()), (true, 1));
    }

    async fn close_finishes_running_and_requeues_rest_once(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        for _ in 0..100 {
            fixture.send("o-1").await;
        }
        let slow = Slow::new();
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .prefetch(100)
            .concurrency(2)
            .start({
                let slow = slow.clone();
                move |message| slow.clone().handle(message)
            })
            .await
            .unwrap();
        eventually("two run", SOON, async || consumer.counters().in_flight == 2).await;
        fixture.eventually_ready(&fixture.queue, 0).await;

        let closing = consumer.close();
        let finish = async {
            // Another consumer must not start on later messages while these handlers run.
            let queue = fixture.mq.inspect_queue(&fixture.queue).await.unwrap().unwrap();
            assert_eq!((queue.messages, queue.consumers), (0, 1));
            slow.permits.add_permits(100);
        };
        let (closed, ()) = tokio::join!(biased; closing, finish);
        closed.unwrap();

        assert_eq!(consumer.state(), ConsumerState::Closed);
        let finished = slow.finished.lock().unwrap().clone();
        assert_eq!((finished.len(), consumer.counters().acknowledged), (2, 2));
        fixture.eventually_ready(&fixture.queue, 98).await;
        let (record, mut seen) = recorder::<String>();
        let rest = fixture.mq.consumer::<String>(&*fixture.queue).start(record).await.unwrap();
        for _ in 0..98 {
            let message = next(&mut seen).await;
            assert!(!finished.contains(message.id()), "handled and handed back");
            assert_eq!(message.attempt(), 1);
        }
        rest.close().await.unwrap();
        assert!(seen.try_recv().is_err(), "handed back twice");
        fixture.mq.close().await.unwrap();
    }

    async fn acks_just_before_close_are_not_lost(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let payloads: Vec<String> = (0..500).map(|n| n.to_string()).collect();
        fixture.mq.publisher::<String>("", &*fixture.queue).send_all(&payloads).await.unwrap();
        let (record, mut seen) = recorder::<String>();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(100).concurrency(100);
        let consumer = builder.start(record).await.unwrap();
        let mut handled = HashSet::new();
        for _ in 0..200 {
            handled.insert(next(&mut seen).await.id().to_owned());
        }
        consumer.close().await.unwrap();
        while let Ok(message) = seen.try_recv() {
            handled.insert(message.id().to_owned());
        }

        let (record, mut seen) = recorder::<String>();
        let rest = fixture.mq.consumer::<String>(&*fixture.queue).start(record).await.unwrap();
        for _ in handled.len()..payloads.len() {
            let message = next(&mut seen).await;
            assert!(!handled.contains(message.id()), "an acknowledgement was lost");
        }
        rest.close().await.unwrap();
        fixture.mq.close().await.unwrap();
        assert_eq!(Fixture::new(&broker).await.ready(&fixture.queue).await, 0);
    }

    async fn drain_timeout_cancels_handler_and_releases_claim(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let bound = Duration::from_millis(300);
        let mq = acemq::connect(&*broker.url).drain_timeout(bound).await.unwrap();
        let store = MemoryIdempotencyStore::new();
        let stopped = Arc::new(AtomicBool::new(false));
        let handler = {
            let stopped = Arc::clone(&stopped);
            move |_: Message<String>| {
                let flag = Flag(Arc::clone(&stopped));
                async move {
                    tokio::time::sleep(VERY_LONG).await;
                    drop(flag);
                    Ok::<_, HandlerError>(())
                }
            }
        };
        let builder = mq.consumer::<String>(&*fixture.queue).idempotent(store.clone());
        let consumer = builder.start(handler).await.unwrap();
        fixture.send("o-1").await;
        eventually("it runs", SOON, async || consumer.counters().in_flight == 1).await;

        let begun = Instant::now();
        let error = consumer.close().await.unwrap_err();
        assert!(begun.elapsed() < Duration::from_secs(10), "the bound was not kept");
        assert_eq!((error.kind(), error.queue()), (ErrorKind::Timeout, Some(&*fixture.queue)));
        assert!(error.to_string().contains("1 handler was still running"), "{error}");
        assert!(stopped.load(Ordering::SeqCst), "the handler still runs");
        assert_eq!(consumer.state(), ConsumerState::Closed);
        assert_eq!(store.size().await.unwrap(), 0, "the claim was kept");
        assert_eq!(fixture.take(&fixture.queue).await.attempt(), 1);
        fixture.mq.close().await.unwrap();
    }

    async fn consumer_close_is_idempotent(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let consumer = builder.start(recorder().0).await.unwrap();
        let (first, second) = tokio::join!(consumer.close(), consumer.close());
        first.unwrap();
        second.unwrap();
        consumer.close().await.unwrap();
        fixture.mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        assert_eq!(builder.start(recorder().0).await.unwrap_err().kind(), ErrorKind::Closed);
    }

    async fn drop_cancels_handlers_and_requeues(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let stopped = Arc::new(AtomicBool::new(false));
        let handler = {
            let stopped = Arc::clone(&stopped);
            move |_: Message<String>| {
                let flag = Flag(Arc::clone(&stopped));
                async move {
                    tokio::time::sleep(VERY_LONG).await;
                    drop(flag);
                    Ok::<_, HandlerError>(())
                }
            }
        };
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue).start(handler).await.unwrap();
        for _ in 0..3 {
            fixture.send("o-1").await;
        }
        eventually("one runs", SOON, async || consumer.counters().in_flight == 1).await;
        drop(consumer);
        eventually("it is stopped", SOON, async || stopped.load(Ordering::SeqCst)).await;
        fixture.eventually_ready(&fixture.queue, 3).await;
        fixture.mq.close().await.unwrap();
    }

    async fn drop_starts_no_prefetched_message(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        for _ in 0..10 {
            fixture.send("o-1").await;
        }
        let begun = Arc::new(AtomicUsize::new(0));
        let handler = {
            let begun = Arc::clone(&begun);
            move |_: Message<String>| {
                begun.fetch_add(1, Ordering::SeqCst);
                async move {
                    tokio::time::sleep(VERY_LONG).await;
                    Ok::<_, HandlerError>(())
                }
            }
        };
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue).start(handler).await.unwrap();
        eventually("one runs", SOON, async || begun.load(Ordering::SeqCst) == 1).await;
        fixture.eventually_ready(&fixture.queue, 0).await;
        drop(consumer);
        fixture.eventually_ready(&fixture.queue, 10).await;
        assert_eq!(begun.load(Ordering::SeqCst), 1);
        fixture.mq.close().await.unwrap();
    }

    async fn drop_does_not_duplicate_waiting_retry(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let policy = RetryPolicy::fixed(2, VERY_LONG).wait_in_broker_from(Duration::ZERO);
        let (record, mut seen) = recorder::<String>();
        let handler = move |message: Message<String>| {
            let recorded = record(message);
            async move {
                recorded.await?;
                Err::<(), _>(HandlerError::from("not yet"))
            }
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).retry(policy);
        let consumer = builder.start(handler).await.unwrap();
        fixture.send("o-1").await;
        next(&mut seen).await;
        drop(consumer);
        fixture.eventually_ready(&fixture.queue, 1).await;
        assert_eq!(fixture.take(&fixture.queue).await.attempt(), 1);
        assert_eq!(fixture.ready(&fixture.queue).await, 0);
        fixture.mq.close().await.unwrap();
    }

    async fn cancelled_start_leaves_no_consumer(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        for step in 0..20 {
            let start = fixture.mq.consumer::<String>(&*fixture.queue).start(recorder().0);
            let _ = tokio::time::timeout(Duration::from_micros(300 * step), start).await;
        }
        let consumers = async || {
            fixture.mq.inspect_queue(&fixture.queue).await.unwrap().unwrap().consumers == 0
        };
        eventually("no consumer is left", SOON, consumers).await;
        fixture.mq.close().await.unwrap();
    }

    async fn close_leaves_no_consumer_task(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        fixture.mq.close().await.unwrap();
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        eventually("the first client has ended", SOON, async || tasks() <= 1).await;
        let before = tasks();

        let mq = acemq::connect(&*broker.url).await.unwrap();
        let (record, mut seen) = recorder::<String>();
        let builder = mq.consumer::<String>(&*fixture.queue).idempotent(MemoryIdempotencyStore::new());
        let consumer = builder.start(record).await.unwrap();
        mq.send_to_queue(&fixture.queue, "o-1").await.unwrap();
        next(&mut seen).await;
        mq.close().await.unwrap();
        drop(consumer);

        eventually("all tasks have ended", SOON, async || tasks() <= before).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn close_during_outage_is_bounded() {
    for (_, url) in testkit::brokers() {
        for stalled in [false, true] {
            let broker = Broker::rabbitmq(url.clone());
            broker.run(async |broker| closes_without_a_broker(broker, stalled).await).await;
        }
    }
}

async fn closes_without_a_broker(broker: Broker, stalled: bool) {
    let fixture = Fixture::new(&broker).await;
    let mut proxy = Proxy::in_front_of(&broker.url).await;
    let mq = acemq::connect(proxy.url_for(&broker.url))
        .drain_timeout(Duration::from_secs(1))
        .connect_timeout(Duration::from_secs(2))
        .await
        .unwrap();
    let slow = Slow::new();
    let handler = {
        let slow = slow.clone();
        move |message| slow.clone().handle(message)
    };
    let consumer = mq.consumer::<String>(&*fixture.queue).start(handler).await.unwrap();
    fixture.send("o-1").await;
    eventually("it runs", SOON, async || consumer.counters().in_flight == 1).await;
    if stalled {
        proxy.stall();
    } else {
        proxy.cut().await;
    }
    let begun = Instant::now();
    // The close may time out, which is irrelevant here.
    let _ = mq.close().await;
    assert!(begun.elapsed() < Duration::from_secs(12), "it took {:?}", begun.elapsed());
    assert_eq!(consumer.state(), ConsumerState::Closed);
    proxy.cut().await;
    fixture.eventually_ready(&fixture.queue, 1).await;
    fixture.mq.close().await.unwrap();
}

// Single-threaded, so that the finishing handler runs before the supervisor sees the close.
#[tokio::test]
async fn no_handler_starts_after_close() {
    let fixture = Fixture::new(&Broker::memory()).await;
    let (begun, finish) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let handler = {
        let (begun, finish) = (Arc::clone(&begun), Arc::clone(&finish));
        move |_: Message<String>| {
            let (begun, finish) = (Arc::clone(&begun), Arc::clone(&finish));
            async move {
                begun.add_permits(1);
                finish.acquire().await?.forget();
                Ok(())
            }
        }
    };
    let consumer = fixture.mq.consumer::<String>(&*fixture.queue).start(handler).await.unwrap();
    for order in ["o-1", "o-2"] {
        fixture.send(order).await;
    }
    begun.acquire().await.unwrap().forget();
    fixture.eventually_ready(&fixture.queue, 0).await;
    finish.add_permits(1);
    consumer.close().await.unwrap();
    assert_eq!(begun.available_permits(), 0);
    fixture.eventually_ready(&fixture.queue, 1).await;
}
