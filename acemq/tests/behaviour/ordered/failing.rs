//! No message overtakes a failed one.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use acemq::{Ack, HandlerError, Message, Queue, consume::OnFailure, testing::MemoryBroker};
use testkit::eventually;

use super::{Log, payload, send_all};
use crate::{
    consumer::fixture::{Fixture, SOON, settled},
    on_every_broker,
};

const MOMENT: Duration = Duration::from_millis(10);

/// Fails every attempt at one message until the test fixes it.
#[derive(Clone)]
struct Fails {
    log: Log,
    at: &'static str,
    fixed: Arc<AtomicBool>,
}

impl Fails {
    fn at(at: &'static str) -> Self {
        Self { log: Log::default(), at, fixed: Arc::default() }
    }

    fn fix(&self) {
        self.fixed.store(true, Ordering::SeqCst);
    }

    async fn handle(self, message: Message<String>) -> Result<(), HandlerError> {
        let fails = message.payload() == self.at && !self.fixed.load(Ordering::SeqCst);
        self.log.handle(message).await?;
        if fails { Err(HandlerError::from("out of stock")) } else { Ok(()) }
    }

    fn handler(
        &self,
    ) -> impl Fn(
        Message<String>,
    ) -> futures_util::future::BoxFuture<'static, Result<(), HandlerError>>
    + Send
    + Sync
    + 'static {
        let fails = self.clone();
        move |message| Box::pin(fails.clone().handle(message))
    }
}

on_every_broker! {
    // promise: OR-2
    async fn failure_halts_only_its_key_until_resume(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_all(&fixture.mq.publisher("", &*fixture.queue), 3, 5).await;
        let fails = Fails::at("1:2");
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(4);
        let consumer = consumer.assume_single_consumer().ordered_by_header("x-key").start(fails.handler()).await.unwrap();
        eventually("the others are done", SOON, async || consumer.counters().acknowledged == 12).await;
        eventually("all of the key is held", SOON, async || {
            consumer.halted().first().is_some_and(|halted| halted.held == 3)
        })
        .await;
        let halted = consumer.halted();
        assert_eq!((halted.len(), &*halted[0].key, halted[0].attempts), (1, "1", 1));
        assert_eq!(halted[0].reason, "out of stock");
        assert!(!halted[0].message_id.is_empty());
        assert_eq!(fails.log.numbers("1"), [0, 1, 2]);

        assert!(!consumer.resume_key("2"));
        assert!(consumer.resume_key("1"));
        eventually("it halts again", SOON, async || fails.log.numbers("1").len() == 4).await;
        eventually("it is listed", SOON, async || !consumer.halted().is_empty()).await;
        fails.fix();
        assert!(consumer.resume_key("1"));
        settled(&consumer, 15).await;
        assert_eq!(fails.log.numbers("1"), [0, 1, 2, 2, 2, 3, 4]);
        assert!(consumer.halted().is_empty());
        assert_eq!(fixture.ready(&fixture.dead_letters()).await, 0);
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-2
    async fn retry_in_place_halts_key_when_exhausted(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_all(&fixture.mq.publisher("", &*fixture.queue), 2, 3).await;
        let attempts = Arc::new(std::sync::Mutex::new(Vec::new()));
        let fails = Fails::at("0:1");
        let handler = {
            let (attempts, handler) = (Arc::clone(&attempts), fails.handler());
            move |message: Message<String>| {
                if message.payload() == "0:1" {
                    attempts.lock().unwrap().push(message.attempt());
                }
                handler(message)
            }
        };
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .concurrency(2)
            .assume_single_consumer().ordered_by_header("x-key")
            .on_failure(OnFailure::retry_in_place(3, MOMENT))
            .start(handler)
            .await
            .unwrap();
        eventually("it halts", SOON, async || consumer.counters().halted == 1).await;
        assert_eq!(*attempts.lock().unwrap(), [1, 2, 3]);
        assert_eq!(consumer.halted()[0].attempts, 3);
        assert_eq!(consumer.counters().retried, 2);
        fails.fix();
        assert!(consumer.resume_key("0"));
        settled(&consumer, 6).await;
        assert_eq!(fails.log.numbers("0"), [0, 1, 1, 1, 1, 2]);
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-2
    async fn then_skip_dead_letters_and_key_continues(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_all(&fixture.mq.publisher("", &*fixture.queue), 1, 4).await;
        let fails = Fails::at("0:1");
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .concurrency(4)
            .assume_single_consumer().ordered_by_header("x-key")
            .on_failure(OnFailure::retry_in_place(2, MOMENT).then_skip())
            .start(fails.handler())
            .await
            .unwrap();
        settled(&consumer, 3).await;
        assert_eq!(fails.log.numbers("0"), [0, 1, 1, 2, 3]);
        assert_eq!(consumer.counters().dead_lettered, 1);
        assert!(consumer.halted().is_empty());
        let dead = fixture.take(&fixture.dead_letters()).await;
        assert_eq!(dead.envelope().error(), Some("exhausted 2 attempts: out of stock"));
        assert_eq!((dead.attempt(), &dead.body()[..]), (2, &b"\"0:1\""[..]));
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-2
    async fn handler_panic_halts_key(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_all(&fixture.mq.publisher("", &*fixture.queue), 2, 3).await;
        let log = Log::default();
        let handler = {
            let log = log.clone();
            move |message: Message<String>| {
                let log = log.clone();
                async move {
                    assert_ne!(message.payload(), "0:1", "on purpose");
                    log.handle(message).await
                }
            }
        };
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(2);
        let consumer = consumer.assume_single_consumer().ordered_by_header("x-key").start(handler).await.unwrap();
        eventually("the other key is done", SOON, async || consumer.counters().acknowledged == 4).await;
        eventually("it halts", SOON, async || !consumer.halted().is_empty()).await;
        assert!(consumer.halted()[0].reason.contains("the handler panicked: "));
        assert_eq!(log.numbers("0"), [0]);
        fixture.mq.close().await.unwrap();
    }

    async fn explicit_reject_or_park_does_not_halt_key(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_all(&fixture.mq.publisher("", &*fixture.queue), 1, 4).await;
        let log = Log::default();
        let handler = {
            let log = log.clone();
            move |message: Message<String>| {
                let log = log.clone();
                async move {
                    let payload = message.payload().clone();
                    log.handle(message).await?;
                    match &*payload {
                        "0:0" => Err(acemq::fatal("no such customer").into()),
                        "0:1" => Err(acemq::fatal("a test order").into()),
                        "0:2" => Ok(Ack::park("ask a person")),
                        _ => Ok(Ack::accept()),
                    }
                }
            }
        };
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue);
        let consumer = consumer.assume_single_consumer().ordered_by_header("x-key").start(handler).await.unwrap();
        settled(&consumer, 1).await;
        log.in_order(1, 4);
        assert_eq!((consumer.counters().rejected, consumer.counters().parked), (2, 1));
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-4
    async fn close_requeues_halted_key_in_order(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_all(&fixture.mq.publisher("", &*fixture.queue), 2, 6).await;
        let fails = Fails::at("0:2");
        let start = async || {
            let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(4);
            builder.assume_single_consumer().ordered_by_header("x-key").start(fails.handler()).await.unwrap()
        };
        let consumer = start().await;
        eventually("the other key is done", SOON, async || consumer.counters().acknowledged == 8).await;
        eventually("it halts", SOON, async || !consumer.halted().is_empty()).await;
        consumer.close().await.unwrap();
        assert!(consumer.halted().is_empty() && !consumer.resume_key("0"));
        fixture.eventually_ready(&fixture.queue, 4).await;
        fails.fix();
        let again = start().await;
        settled(&again, 4).await;
        assert_eq!(fails.log.numbers("0"), [0, 1, 2, 2, 3, 4, 5]);
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-2
    async fn failed_dead_lettering_is_not_overtaken(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        fixture.mq.delete_queue(&fixture.dead_letters()).await.unwrap();
        send_all(&fixture.mq.publisher("", &*fixture.queue), 1, 3).await;
        let fails = Fails::at("0:1");
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .concurrency(4)
            .declare(false)
            .assume_single_consumer().ordered_by_header("x-key")
            .on_failure(OnFailure::skip())
            .start(fails.handler())
            .await
            .unwrap();
        eventually("the copy failed twice", SOON, async || consumer.counters().copies_failed == 2).await;
        assert_eq!(fails.log.numbers("0"), [0, 1]);
        fixture.mq.declare_queue(&Queue::new(fixture.dead_letters()).classic()).await.unwrap();
        settled(&consumer, 2).await;
        assert_eq!(fails.log.numbers("0"), [0, 1, 2]);
        assert_eq!((consumer.counters().dead_lettered, consumer.counters().returned), (1, 0));
        fixture.mq.close().await.unwrap();
    }

    // promise: OR-4
    async fn close_does_not_wait_for_retry_in_place(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        send_all(&fixture.mq.publisher("", &*fixture.queue), 1, 3).await;
        let fails = Fails::at("0:0");
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .assume_single_consumer().ordered_by_header("x-key")
            .on_failure(OnFailure::retry_in_place(5, Duration::from_secs(3_600)))
            .start(fails.handler())
            .await
            .unwrap();
        eventually("it has failed", SOON, async || consumer.counters().retried == 1).await;
        let begun = Instant::now();
        consumer.close().await.unwrap();
        assert!(begun.elapsed() < Duration::from_secs(15));
        fixture.eventually_ready(&fixture.queue, 3).await;
        let messages = fixture.mq.peek(&*fixture.queue).allow_requeue().allow_reorder().messages().await.unwrap();
        let left: Vec<_> = messages.iter().map(|message| &message.body()[..]).collect();
        assert_eq!(left, [b"\"0:0\"", b"\"0:1\"", b"\"0:2\""]);
        assert_eq!(messages[0].envelope().attempt(), 1);
        fixture.mq.close().await.unwrap();
    }
}

// promise: OR-2
#[tokio::test]
async fn reconnect_retries_halted_key() {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
    let publisher = mq.publisher::<String>("", "orders");
    send_all(&publisher, 1, 3).await;
    let fails = Fails::at("0:1");
    let consumer =
        mq.consumer::<String>("orders").assume_single_consumer().ordered_by_header("x-key");
    let consumer = consumer.start(fails.handler()).await.unwrap();
    eventually("it halts", SOON, async || !consumer.halted().is_empty()).await;
    fails.fix();
    broker.drop_connections();
    settled(&consumer, 3).await;
    assert_eq!(fails.log.numbers("0"), [0, 1, 1, 2]);
    assert!(consumer.halted().is_empty());
    publisher.send(&payload("0", 3)).header("x-key", "0").await.unwrap();
    settled(&consumer, 4).await;
    mq.close().await.unwrap();
}
