//! Starting, and running handlers.

use std::{
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use acemq::{ErrorKind, HandlerError, Message, Queue, RetryPolicy, codec::RawBytes};
use bytes::Bytes;
use testkit::eventually;
use tokio::sync::{Barrier, Semaphore};
use tracing_subscriber::layer::SubscriberExt as _;

use crate::{
    consumer::fixture::{AnyBytes, Fixture, SOON, next, recorder, settled},
    on_every_broker,
    support::Broker,
};

/// Longer than any test runs.
const VERY_LONG: Duration = Duration::from_secs(1_000);

/// How long one handler waits for another one.
const A_WHILE: Duration = Duration::from_secs(5);

on_every_broker! {
    async fn concurrency_is_independent_of_core_count(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let all_here = Arc::new(Barrier::new(32));
        let handler = move |_: Message<String>| {
            let all_here = Arc::clone(&all_here);
            async move {
                all_here.wait().await;
                Ok::<_, HandlerError>(())
            }
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(32).concurrency(32);
        let consumer = builder.start(handler).await.unwrap();
        for _ in 0..32 {
            fixture.send("o-1").await;
        }
        settled(&consumer, 32).await;
        fixture.mq.close().await.unwrap();
    }

    async fn non_yielding_handlers_run_in_parallel(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        for _ in 0..2 {
            fixture.send("o-1").await;
        }
        let (here, met) = (Arc::new((Mutex::new(0), Condvar::new())), Arc::new(AtomicUsize::new(0)));
        let handler = {
            let met = Arc::clone(&met);
            move |_: Message<String>| {
                let (here, met) = (Arc::clone(&here), Arc::clone(&met));
                async move {
                    // Blocks its thread, like a long computation.
                    let (count, came) = &*here;
                    let mut count = count.lock().unwrap();
                    *count += 1;
                    came.notify_all();
                    let (_count, waited) =
                        came.wait_timeout_while(count, A_WHILE, |count| *count < 2).unwrap();
                    met.fetch_add(usize::from(!waited.timed_out()), Ordering::SeqCst);
                    Ok::<_, HandlerError>(())
                }
            }
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(2);
        let consumer = builder.start(handler).await.unwrap();
        settled(&consumer, 2).await;
        assert_eq!(met.load(Ordering::SeqCst), 2);
        fixture.mq.close().await.unwrap();
    }

    async fn in_flight_is_capped_by_prefetch(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let finish = Arc::new(Semaphore::new(0));
        let handler = {
            let finish = Arc::clone(&finish);
            move |_: Message<String>| {
                let finish = Arc::clone(&finish);
                async move {
                    finish.acquire().await?.forget();
                    Ok::<_, HandlerError>(())
                }
            }
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(3).concurrency(10);
        let consumer = builder.start(handler).await.unwrap();
        for _ in 0..10 {
            fixture.send("o-1").await;
        }
        eventually("three run", SOON, async || consumer.counters().in_flight == 3).await;
        fixture.eventually_ready(&fixture.queue, 7).await;
        assert_eq!(consumer.counters().in_flight, 3);

        finish.add_permits(10);
        settled(&consumer, 10).await;
        eventually("none is in flight", SOON, async || consumer.counters().in_flight == 0).await;
        fixture.mq.close().await.unwrap();
    }

    async fn waiting_retry_occupies_no_handler(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (record, mut seen) = recorder::<String>();
        let handler = move |message: Message<String>| {
            let fails = message.payload() == "fails";
            let record = record.clone();
            async move {
                if fails { Err(HandlerError::from("not yet")) } else { record(message).await }
            }
        };
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .prefetch(2)
            .retry(RetryPolicy::fixed(2, VERY_LONG).wait_in_broker_from(Duration::ZERO))
            .start(handler)
            .await
            .unwrap();
        fixture.send("fails").await;
        fixture.send("works").await;
        assert_eq!(next(&mut seen).await.payload(), "works");

        // Closing does not wait for the delay: the retry is published immediately.
        consumer.close().await.unwrap();
        assert_eq!(fixture.take(&fixture.queue).await.attempt(), 2);
        fixture.mq.close().await.unwrap();
    }

    async fn handler_panic_fails_only_its_message(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (record, mut seen) = recorder::<String>();
        let handler = move |message: Message<String>| {
            // Panics both before returning the future and inside it.
            assert!(message.payload() != "at once", "no future");
            let record = record.clone();
            async move {
                assert!(message.payload() != "later", "in the future");
                record(message).await
            }
        };
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue).start(handler).await.unwrap();
        for payload in ["at once", "later", "works"] {
            fixture.send(payload).await;
        }
        assert_eq!(next(&mut seen).await.payload(), "works");
        eventually("both are set aside", SOON, async || consumer.counters().dead_lettered == 2).await;
        // Copies are published concurrently, and arrive in any order.
        let queue = fixture.dead_letters();
        let mut both = [fixture.take(&queue).await, fixture.take(&queue).await];
        both.sort_by_key(|message| message.body() == "\"later\"");
        for (message, panicked) in both.iter().zip(["no future", "in the future"]) {
            assert_eq!(
                message.envelope().error().unwrap(),
                format!("exhausted 1 attempt: the handler panicked: {panicked}")
            );
        }
        fixture.mq.close().await.unwrap();
    }

    async fn undecodable_messages_do_not_block_good_one(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let json = RawBytes::of_type("application/json");
        let bad = fixture.mq.publisher::<Bytes>("", &*fixture.queue).codec(json);
        let bodies = vec![Bytes::from_static(b"{\"order\": "); 100];
        bad.send_all(&bodies).await.unwrap();
        fixture.send("good").await;

        let (record, mut seen) = recorder::<String>();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let consumer = builder.start(record).await.unwrap();

        assert_eq!(next(&mut seen).await.payload(), "good");
        eventually("all are parked", SOON, async || consumer.counters().parked == 100).await;
        fixture.eventually_ready(&fixture.parked(), 100).await;
        fixture.mq.close().await.unwrap();
    }

    async fn empty_body_is_delivered(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let publisher = fixture.mq.publisher::<Bytes>("", &*fixture.queue).codec(RawBytes::default());
        publisher.send(&Bytes::new()).await.unwrap();
        let (record, mut seen) = recorder::<Bytes>();
        let builder = fixture.mq.consumer::<Bytes>(&*fixture.queue).codec(AnyBytes);
        let _consumer = builder.start(record).await.unwrap();
        assert!(next(&mut seen).await.into_payload().is_empty());
        fixture.mq.close().await.unwrap();
    }

    async fn start_on_missing_queue_is_not_found(broker: Broker) {
        let mq = acemq::connect(&*broker.url).await.unwrap();
        let queue = broker.name("missing");
        let error = mq.consumer::<String>(&*queue).start(recorder().0).await.unwrap_err();
        assert_eq!((error.kind(), error.queue()), (ErrorKind::NotFound, Some(&*queue)));
        mq.close().await.unwrap();
    }

    async fn auto_delete_dead_letter_queue_fails_start(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let dead_letters = fixture.dead_letters();
        fixture.mq.delete_queue(&dead_letters).await.unwrap();
        let other = Queue::new(&*dead_letters).auto_delete();
        fixture.mq.declare_queue(&other).await.unwrap();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let error = builder.start(recorder().0).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict);
        assert_eq!(error.conflict().unwrap().argument, "auto_delete");
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test]
async fn invalid_consumer_settings_fail_before_declare() {
    let broker = Broker::memory();
    let mq = acemq::connect(&*broker.url).await.unwrap();
    let refused = [
        mq.consumer::<String>(""),
        mq.consumer("q").prefetch(0),
        mq.consumer("q").concurrency(0),
        mq.consumer("q").retry(RetryPolicy::none().multiplier(0.5)),
        mq.consumer("q").retry(RetryPolicy::none().jitter(1.5)),
        mq.consumer("q").retry(RetryPolicy::exponential(
            40,
            Duration::from_secs(1),
            Duration::from_secs(60 * 60 * 24 * 60),
        )),
    ];
    for builder in refused {
        let error = builder.start(recorder().0).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    }
    assert!(broker.memory.unwrap().queues().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs RabbitMQ"]
async fn blocking_handlers_do_not_miss_heartbeats() {
    const MESSAGES: u64 = 8;
    for (_, url) in testkit::brokers() {
        let broker = Broker::rabbitmq(url);
        broker
            .run(async |broker| {
                let fixture = Fixture::new(&broker).await;
                for _ in 0..MESSAGES {
                    fixture.send("o-1").await;
                }
                let mq = acemq::connect(format!("{}?heartbeat=1", broker.url)).await.unwrap();
                let handler = |message: Message<String>| async move {
                    std::thread::sleep(Duration::from_millis(400));
                    if message.redelivered() {
                        return Err(HandlerError::from(acemq::fatal("the connection was lost")));
                    }
                    Ok::<_, HandlerError>(())
                };
                let consumer = mq.consumer::<String>(&*fixture.queue).start(handler).await.unwrap();
                settled(&consumer, MESSAGES).await;
                mq.close().await.unwrap();
                fixture.mq.close().await.unwrap();
            })
            .await;
    }
}

/// Panics the first time that a delivery's span records a field.
struct Panics(AtomicBool);

impl<S> tracing_subscriber::Layer<S> for Panics
where
    S: tracing::Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a>,
{
    fn on_record(
        &self,
        span: &tracing::span::Id,
        _: &tracing::span::Record<'_>,
        context: tracing_subscriber::layer::Context<'_, S>,
    ) {
        if context.metadata(span).unwrap().name() == "consume" {
            assert!(self.0.swap(true, Ordering::SeqCst), "as asked for");
        }
    }
}

// Single-threaded, so that the test's subscriber sees every span.
#[tokio::test]
async fn panic_after_handler_keeps_concurrency_limit() {
    let subscriber = tracing_subscriber::registry().with(Panics(AtomicBool::new(false)));
    let _guard = testkit::logs::to_this_thread(subscriber);
    let fixture = Fixture::new(&Broker::memory()).await;
    let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let handler = {
        let most = Arc::clone(&most);
        move |message: Message<String>| {
            let (running, most) = (Arc::clone(&running), Arc::clone(&most));
            async move {
                if message.payload() == "fails" {
                    return Err(HandlerError::from(acemq::fatal("no")));
                }
                most.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                for _ in 0..100 {
                    tokio::task::yield_now().await;
                }
                running.fetch_sub(1, Ordering::SeqCst);
                Ok(())
            }
        }
    };
    let consumer = fixture.mq.consumer::<String>(&*fixture.queue).start(handler).await.unwrap();
    fixture.send("fails").await;
    fixture.eventually_ready(&fixture.dead_letters(), 1).await;
    for _ in 0..10 {
        fixture.send("o-1").await;
    }
    settled(&consumer, 10).await;
    assert_eq!(most.load(Ordering::SeqCst), 1);
    fixture.mq.close().await.unwrap();
}
