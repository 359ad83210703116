//! One queue, ordered by key within a process.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    HandlerError, HeaderValue, Json, Message, codec::Decode, consume::OnFailure,
    idempotency::MemoryIdempotencyStore, testing::MemoryBroker,
};
use bytes::Bytes;
use testkit::eventually;

use super::{Log, key_of, payload, send_all};
use crate::{
    consumer::fixture::{Fixture, SOON, settled},
    on_every_broker,
};

/// Panics at one payload.
struct Brittle;

impl Decode<String> for Brittle {
    fn accepts(&self, _content_type: Option<&str>) -> bool {
        true
    }

    async fn decode(&self, body: Bytes, content_type: Option<&str>) -> acemq::Result<String> {
        let payload: String = Json.decode(body, content_type).await?;
        assert_ne!(payload, "panics", "on purpose");
        Ok(payload)
    }
}

on_every_broker! {
    // promise: OR-1
    async fn same_key_is_sequential_and_keys_are_concurrent(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_all(&fixture.mq.publisher("", &*fixture.queue), 10, 30).await;
        let log = Log::default();
        let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue).prefetch(100).concurrency(8);
        let consumer = consumer.assume_single_consumer().ordered_by_header("x-key").start(handler).await.unwrap();
        settled(&consumer, 300).await;
        log.in_order(10, 30);
        let most = log.most_at_once();
        assert!((2..=8).contains(&most), "{most} at once");
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-1
    async fn ordering_key_from_payload_or_envelope(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let exchange = testkit::unique("by_key");
        let topology = acemq::Topology::new()
            .exchange(acemq::Exchange::topic(&*exchange))
            .bind(&*fixture.queue, &*exchange, "#");
        fixture.mq.declare(&topology).await.unwrap();
        for by_payload in [true, false] {
            for number in 0..20 {
                for key in ["0", "1", "2"] {
                    let sent = fixture.mq.publisher::<String>(&*exchange, key);
                    let payload = payload(key, number);
                    let send = sent.send(&payload);
                    if by_payload { send } else { send.ordering_key(key) }.await.unwrap();
                }
            }
            let log = Log::default();
            let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
            let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(3);
            let builder = if by_payload {
                builder.assume_single_consumer().ordered_by(|payload: &String| key_of(payload).to_owned())
            } else {
                builder.assume_single_consumer().ordered_by_key()
            };
            let consumer = builder.start(handler).await.unwrap();
            settled(&consumer, 60).await;
            log.in_order(3, 20);
            assert!(log.most_at_once() > 1, "nothing ran at the same time");
            consumer.close().await.unwrap();
        }
        fixture.mq.delete_exchange(&exchange).await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn missing_ordering_key_is_dead_lettered(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let publisher = fixture.mq.publisher::<String>("", &*fixture.queue);
        let text = payload("k", 0);
        publisher.send(&text).id("none").await.unwrap();
        let odd: [(&str, HeaderValue); 5] = [
            ("null", HeaderValue::Null),
            ("truth", true.into()),
            ("float", 1.5_f64.into()),
            ("list", vec![HeaderValue::from("k")].into()),
            ("table", acemq::Headers::new().into()),
        ];
        for (id, value) in odd {
            publisher.send(&text).id(id).header("x-key", value).await.unwrap();
        }
        // The empty string and integers of any width are valid keys.
        publisher.send(&text).id("empty").header("x-key", "").await.unwrap();
        publisher.send(&text).id("integer").header("x-key", 7_i64).await.unwrap();

        let log = Log::default();
        let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(2);
        let consumer = consumer.assume_single_consumer().ordered_by_header("x-key").start(handler).await.unwrap();
        eventually("all are settled", SOON, async || {
            let counters = consumer.counters();
            (counters.rejected, counters.acknowledged, counters.in_flight) == (6, 2, 0)
        })
        .await;
        fixture.eventually_ready(&fixture.dead_letters(), 6).await;
        let reasons = fixture.mq.peek(fixture.dead_letters()).reasons().await.unwrap().reasons;
        let reasons: Vec<_> = reasons.into_iter().map(|group| (group.count, group.reason.unwrap())).collect();
        let said = |why: &str| format!("it cannot be put in order: its header `x-key` {why}");
        assert_eq!(reasons, [(5, said("is neither text nor an integer")), (1, said("is missing"))]);
        fixture.mq.close().await.unwrap();
    }

    async fn key_function_panic_fails_only_its_message(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        for payload in ["k:0", "panics", "k:1"] {
            fixture.send(payload).await;
        }
        let log = Log::default();
        let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).assume_single_consumer().ordered_by(|payload: &String| {
            assert_ne!(payload, "panics", "on purpose");
            key_of(payload).to_owned()
        });
        let consumer = builder.start(handler).await.unwrap();
        settled(&consumer, 2).await;
        let dead = fixture.take(&fixture.dead_letters()).await;
        let error = dead.envelope().error().unwrap();
        assert!(error.contains("making its key panicked"), "{error}");
        assert_eq!(log.numbers("k"), [0, 1]);
        fixture.mq.close().await.unwrap();
    }

    async fn codec_panic_fails_only_its_message(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        for payload in ["k:0", "panics", "k:1"] {
            fixture.send(payload).await;
        }
        let log = Log::default();
        let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).codec(Brittle);
        let builder = builder.assume_single_consumer().ordered_by(|payload: &String| key_of(payload).to_owned());
        let consumer = builder.start(handler).await.unwrap();
        settled(&consumer, 2).await;
        let dead = fixture.take(&fixture.dead_letters()).await;
        let error = dead.envelope().error().unwrap();
        assert!(error.contains("the codec or store panicked"), "{error}");
        assert_eq!(log.numbers("k"), [0, 1]);
        assert!(consumer.halted().is_empty());
        fixture.mq.close().await.unwrap();
    }

    async fn undecodable_message_is_parked_and_key_continues(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        fixture.send("k:0").await;
        let number = fixture.mq.publisher::<u32>("", &*fixture.queue);
        number.send(&7).header("x-key", "k").await.unwrap();
        fixture.send("k:1").await;
        let log = Log::default();
        let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let builder = builder.assume_single_consumer().ordered_by(|payload: &String| key_of(payload).to_owned());
        let consumer = builder.start(handler).await.unwrap();
        settled(&consumer, 2).await;
        eventually("it is parked", SOON, async || consumer.counters().parked == 1).await;
        assert_eq!(log.numbers("k"), [0, 1]);
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-1
    async fn duplicates_are_skipped_without_reordering(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let publisher = fixture.mq.publisher::<String>("", &*fixture.queue);
        for number in [0, 1, 0, 2, 1, 3] {
            let text = payload("0", number);
            publisher.send(&text).id(&*text).header("x-key", "0").await.unwrap();
        }
        let log = Log::default();
        let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .concurrency(4)
            .idempotent(MemoryIdempotencyStore::new())
            .assume_single_consumer().ordered_by_header("x-key")
            .start(handler)
            .await
            .unwrap();
        settled(&consumer, 6).await;
        assert_eq!(consumer.counters().duplicates, 2);
        log.in_order(1, 4);
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-1
    async fn in_progress_message_blocks_its_key(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let store = MemoryIdempotencyStore::new();
        let publisher = fixture.mq.publisher::<String>("", &*fixture.queue);
        for number in 0..3 {
            let text = payload("0", number);
            publisher.send(&text).id(&*text).header("x-key", "0").await.unwrap();
        }
        use acemq::idempotency::{Claim, IdempotencyStore as _};
        let held = store.try_claim(&format!("{}/0:0", fixture.queue)).await.unwrap();
        let Claim::Owned(lease) = held else { panic!("{held:?}") };
        let log = Log::default();
        let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .concurrency(4)
            .idempotent(store.clone())
            .in_progress_wait(Duration::from_millis(20))
            .assume_single_consumer().ordered_by_header("x-key")
            .start(handler)
            .await
            .unwrap();
        eventually("it has been round", SOON, async || consumer.counters().in_progress > 2).await;
        assert_eq!(log.handled(), [""; 0], "something was handled before its turn");
        store.release(&lease).await.unwrap();
        settled(&consumer, 3).await;
        log.in_order(1, 3);
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-4
    async fn close_requeues_waiting_messages_in_order(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let publisher = fixture.mq.publisher::<String>("", &*fixture.queue);
        send_all(&publisher, 2, 10).await;
        let (begun, mut begins) = tokio::sync::mpsc::unbounded_channel();
        let (go, gate) = tokio::sync::watch::channel(false);
        let handler = move |message: Message<String>| {
            let (begun, mut gate) = (begun.clone(), gate.clone());
            async move {
                let _ = begun.send(message.payload().clone());
                let _ = gate.wait_for(|open| *open).await;
                Ok::<_, HandlerError>(())
            }
        };
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(4);
        let consumer = consumer.assume_single_consumer().ordered_by_header("x-key").start(handler).await.unwrap();
        let mut first = [
            crate::consumer::fixture::next(&mut begins).await,
            crate::consumer::fixture::next(&mut begins).await,
        ];
        first.sort();
        assert_eq!(first, ["0:0", "1:0"]);
        let (closed, ()) = tokio::join!(consumer.close(), async {
            tokio::task::yield_now().await;
            go.send_replace(true);
        });
        closed.unwrap();
        assert!(begins.try_recv().is_err(), "something was begun while closing");
        assert_eq!(consumer.counters().acknowledged, 2);
        fixture.eventually_ready(&fixture.queue, 18).await;

        let log = Log::default();
        let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
        let again = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(4);
        let again = again.assume_single_consumer().ordered_by_header("x-key").start(handler).await.unwrap();
        settled(&again, 18).await;
        for key in ["0", "1"] {
            assert_eq!(log.numbers(key), Vec::from_iter(1..10));
        }
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-4
    async fn dropped_ordered_consumer_keeps_order(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_all(&fixture.mq.publisher("", &*fixture.queue), 4, 10).await;
        let log = Log::default();
        for polls in [0, 1, 3, 7, 20, 60] {
            let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
            let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(4);
            let consumer = builder.assume_single_consumer().ordered_by_header("x-key").start(handler).await.unwrap();
            for _ in 0..polls {
                tokio::task::yield_now().await;
            }
            drop(consumer);
            // Otherwise the next consumer would receive later messages first.
            fixture.eventually_consumers(0).await;
        }
        let handler = { let log = log.clone(); move |message| log.clone().handle(message) };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(4);
        let consumer = builder.assume_single_consumer().ordered_by_header("x-key").start(handler).await.unwrap();
        eventually("everything was handled", SOON, async || {
            let all = (0..4).all(|key| log.numbers(&key.to_string()).contains(&9));
            all && consumer.counters().in_flight == 0 && fixture.ready(&fixture.queue).await == 0
        })
        .await;
        for key in 0..4 {
            // Messages in flight are handled again, but none before its predecessor.
            let mut last = 0;
            for number in log.numbers(&key.to_string()) {
                assert!(number <= last + 1, "{:?}", log.numbers(&key.to_string()));
                last = last.max(number);
            }
        }
        fixture.mq.close().await.unwrap();
    }
}

// promise: OR-1
#[tokio::test]
async fn redelivery_does_not_overlap_first_delivery() {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&acemq::Queue::new("orders").dead_letters()).await.unwrap();
    send_all(&mq.publisher("", "orders"), 1, 3).await;
    let log = Log::default();
    let (go, gate) = tokio::sync::watch::channel(false);
    let handler = {
        let log = log.clone();
        move |message: Message<String>| {
            let (log, mut gate) = (log.clone(), gate.clone());
            async move {
                log.begin(message.payload());
                let _ = gate.wait_for(|open| *open).await;
                tokio::task::yield_now().await;
                log.end(message.payload());
                Ok::<_, HandlerError>(())
            }
        }
    };
    let consumer = mq
        .consumer::<String>("orders")
        .concurrency(4)
        .assume_single_consumer()
        .ordered_by_header("x-key");
    let consumer = consumer.start(handler).await.unwrap();
    eventually("the first is handled", SOON, async || log.handled().len() == 1).await;
    broker.drop_connections();
    eventually("it is delivered again", SOON, async || {
        broker.queue("orders").is_some_and(|ready| ready.is_empty())
            && consumer.state() == acemq::consume::ConsumerState::Receiving
    })
    .await;
    assert_eq!(log.handled().len(), 1, "it runs twice at once");
    go.send_replace(true);
    settled(&consumer, 3).await;
    assert_eq!(log.numbers("0"), [0, 0, 1, 2]);
    assert!(!log.0.lock().unwrap().overlapped, "it ran twice at once");
    mq.close().await.unwrap();
}

#[tokio::test]
async fn conflicting_ordering_settings_are_rejected() {
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    mq.declare_queue(&acemq::Queue::new("orders").dead_letters()).await.unwrap();
    let ordered =
        || mq.consumer::<String>("orders").assume_single_consumer().ordered_by_header("x-key");
    let retries = acemq::RetryPolicy::fixed(2, Duration::from_secs(1));
    let cases = [
        (ordered().retry(retries), "would reorder"),
        (ordered().on_failure(OnFailure::retry_in_place(0, Duration::ZERO)), "at least 1"),
        (mq.consumer("orders").on_failure(OnFailure::skip()), "`on_failure` requires ordering"),
    ];
    for (builder, said) in cases {
        let error = builder.start(async |_: Message<String>| Ok(())).await.unwrap_err();
        assert_eq!(error.kind(), acemq::ErrorKind::Config);
        assert!(error.to_string().contains(said), "{error}");
    }
    mq.close().await.unwrap();
}

// promise: OR-1
#[tokio::test(start_paused = true)]
async fn transient_decode_error_blocks_later_messages() {
    /// A codec that fails until the test enables it.
    #[derive(Clone)]
    struct Away(Arc<Mutex<bool>>);

    impl Decode<String> for Away {
        fn accepts(&self, _: Option<&str>) -> bool {
            true
        }

        async fn decode(&self, body: Bytes, _: Option<&str>) -> acemq::Result<String> {
            let text = String::from_utf8(body.to_vec()).unwrap().trim_matches('"').to_owned();
            if text == "k:0" && !*self.0.lock().unwrap() {
                return Err(acemq::Error::new(acemq::ErrorKind::Store, "the store is away"));
            }
            Ok(text)
        }
    }

    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    mq.declare_queue(&acemq::Queue::new("orders").dead_letters()).await.unwrap();
    for payload in ["k:0", "k:1"] {
        mq.send_to_queue("orders", payload).await.unwrap();
    }
    let log = Log::default();
    let handler = {
        let log = log.clone();
        move |message| log.clone().handle(message)
    };
    let is_back = Arc::new(Mutex::new(false));
    let builder = mq.consumer::<String>("orders").codec(Away(Arc::clone(&is_back)));
    let builder =
        builder.assume_single_consumer().ordered_by(|payload: &String| key_of(payload).to_owned());
    let consumer = builder.start(handler).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(log.handled(), [""; 0]);
    *is_back.lock().unwrap() = true;
    settled(&consumer, 2).await;
    assert_eq!(log.numbers("k"), [0, 1]);
    mq.close().await.unwrap();
}
