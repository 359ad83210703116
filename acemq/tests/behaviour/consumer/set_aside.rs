//! Dead letters and parked messages.

use std::time::{Duration, Instant};

use acemq::{
    Ack, HandlerError, Json, Message, Queue, RetryPolicy,
    codec::{RawBytes, Text},
    testing::MemoryBroker,
};
use bytes::Bytes;
use testkit::eventually;

use crate::{
    consumer::fixture::{Fixture, SOON, next, recorder},
    on_every_broker,
};

const MOMENT: Duration = Duration::from_millis(20);

async fn always_fails(_: Message<String>) -> Result<(), HandlerError> {
    Err(HandlerError::from("out of stock"))
}

on_every_broker! {
    // promise: RT-2
    async fn exhausted_attempts_dead_letter_with_reason(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .retry(RetryPolicy::fixed(3, MOMENT))
            .start(always_fails)
            .await
            .unwrap();
        let sent = fixture.mq.send_to_queue(&fixture.queue, "o-1").header("x-tenant", "acme");
        sent.id("id-1").await.unwrap();

        let dead = fixture.take(&fixture.dead_letters()).await;
        assert_eq!(dead.envelope().error(), Some("exhausted 3 attempts: out of stock"));
        assert_eq!((dead.id(), dead.attempt()), ("id-1", 3));
        assert_eq!(dead.header("x-tenant").unwrap().as_str(), Some("acme"));
        assert_eq!(&dead.body()[..], b"\"o-1\"");
        assert_eq!(dead.content_type(), Some("application/json"));
        assert!(dead.envelope().first_seen().is_some());
        eventually("it is settled", SOON, async || consumer.counters().dead_lettered == 1).await;
        fixture.mq.close().await.unwrap();
        assert_eq!(consumer.counters().retried, 2);
        assert_eq!(Fixture::new(&broker).await.ready(&fixture.queue).await, 0);
    }

    // promise: RT-2
    async fn failure_without_retry_policy_is_dead_lettered(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let _consumer = builder.start(always_fails).await.unwrap();
        fixture.send("o-1").await;
        let dead = fixture.take(&fixture.dead_letters()).await;
        assert_eq!(dead.envelope().error(), Some("exhausted 1 attempt: out of stock"));
        fixture.mq.close().await.unwrap();
    }

    // promise: RT-2
    async fn fatal_error_and_park_skip_retries(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let handler = |message: Message<String>| async move {
            match message.payload().as_str() {
                "fatal" => Err(acemq::fatal("no such customer").into()),
                "reject" => Err(acemq::fatal("a test order").into()),
                _ => Ok(Ack::park("ask a person")),
            }
        };
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .retry(RetryPolicy::fixed(5, MOMENT))
            .start(handler)
            .await
            .unwrap();
        for payload in ["fatal", "reject", "park"] {
            fixture.send(payload).await;
        }
        // Copies are published concurrently, and arrive in any order.
        let queue = fixture.dead_letters();
        let mut both = [fixture.take(&queue).await, fixture.take(&queue).await];
        both.sort_by_key(|dead| dead.body().clone());
        for (dead, reason) in both.iter().zip(["no such customer", "a test order"]) {
            let text = format!("the handler rejected it: {reason}");
            assert_eq!((dead.envelope().error(), dead.attempt()), (Some(&*text), 1));
        }
        let parked = fixture.take(&fixture.parked()).await;
        assert_eq!(parked.envelope().error(), Some("the handler parked it: ask a person"));
        eventually("all are settled", SOON, async || consumer.counters().in_flight == 0).await;
        let counters = consumer.counters();
        assert_eq!(
            (counters.rejected, counters.parked, counters.retried, counters.dead_lettered),
            (2, 1, 0, 0)
        );
        fixture.mq.close().await.unwrap();
    }

    // promise: RT-2
    async fn undecodable_message_is_parked_unchanged(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let raw = |content_type| {
            let codec = RawBytes::of_type(content_type);
            fixture.mq.publisher::<Bytes>("", &*fixture.queue).codec(codec)
        };
        let body = Bytes::from_static(b"\xff\x00 not text");
        let cases = [
            (
                "application/json; charset=utf-8",
                "could not be decoded: cannot read the body as JSON",
            ),
            ("application/pdf", "could not be decoded: no codec here reads 'application/pdf'"),
        ];
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .codec(Json)
            .retry(RetryPolicy::fixed(5, MOMENT))
            .start(recorder().0)
            .await
            .unwrap();
        for (content_type, reason) in cases {
            raw(content_type).send(&body).header("x-tenant", "acme").await.unwrap();
            let parked = fixture.take(&fixture.parked()).await;
            assert_eq!(parked.body(), &body);
            assert_eq!(parked.content_type(), Some(content_type));
            assert_eq!(parked.attempt(), 1);
            assert_eq!(parked.header("x-tenant").unwrap().as_str(), Some("acme"));
            let error = parked.envelope().error().unwrap();
            assert!(error.starts_with(reason), "{error}");
        }
        consumer.close().await.unwrap();
        assert_eq!((consumer.counters().parked, consumer.counters().retried), (2, 0));

        let _text = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .codec(Text)
            .start(recorder().0)
            .await
            .unwrap();
        raw("text/plain").send(&body).await.unwrap();
        assert_eq!(fixture.take(&fixture.parked()).await.body(), &body);
        fixture.mq.close().await.unwrap();
    }

    async fn max_age_dead_letters_with_attempts_left(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let policy = RetryPolicy::fixed(1_000, MOMENT).give_up_after(Duration::from_secs(2));
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).retry(policy);
        let _consumer = builder.start(always_fails).await.unwrap();
        fixture.send("o-1").await;
        let dead = fixture.take(&fixture.dead_letters()).await;
        assert_eq!(
            dead.envelope().error(),
            Some("exceeded the maximum message age of 2s: out of stock")
        );
        assert!(dead.attempt() > 1);
        fixture.mq.close().await.unwrap();
    }

    async fn error_reason_is_cut_to_1000_characters(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let handler = |_: Message<String>| async {
            Err::<(), _>(HandlerError::from(acemq::fatal("ü".repeat(5_000))))
        };
        let _consumer = builder.start(handler).await.unwrap();
        fixture.send("o-1").await;
        let dead = fixture.take(&fixture.dead_letters()).await;
        let error = dead.envelope().error().unwrap();
        assert_eq!(error.chars().count(), 1_000);
        assert!(error.ends_with('ü'));
        fixture.mq.close().await.unwrap();
    }

    async fn error_reason_is_cut_to_fit_frame(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let handler = |_: Message<String>| async {
            Err::<(), _>(HandlerError::from(acemq::fatal("ü".repeat(1_000))))
        };
        let _consumer = builder.start(handler).await.unwrap();
        // This leaves too little of the 128 KiB frame for the reason.
        let large = "x".repeat(128 * 1_024 - 1_600);
        fixture.mq.send_to_queue(&fixture.queue, "o-1").header("large", &*large).await.unwrap();
        let dead = fixture.take(&fixture.dead_letters()).await;
        assert_eq!(dead.header("large").unwrap().as_str(), Some(&*large));
        let error = dead.envelope().error().unwrap();
        assert!(error.len() < 1_500 && error.ends_with('ü'), "{}: {error}", error.len());
        fixture.mq.close().await.unwrap();
    }

    // promise: RT-3
    async fn deleted_dead_letter_queue_is_redeclared(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let consumer = builder.start(always_fails).await.unwrap();
        fixture.mq.delete_queue(&fixture.dead_letters()).await.unwrap();
        fixture.send("o-1").await;
        eventually("it is set aside", SOON, async || consumer.counters().dead_lettered == 1).await;
        assert_eq!(fixture.take(&fixture.dead_letters()).await.attempt(), 1);
        assert_eq!((consumer.counters().copies_failed, consumer.counters().returned), (0, 0));
        fixture.mq.close().await.unwrap();
    }

    // promise: RT-3
    async fn failed_dead_lettering_is_paced_until_it_succeeds(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        fixture.mq.delete_queue(&fixture.dead_letters()).await.unwrap();
        let (record, mut seen) = recorder::<String>();
        let handler = move |message: Message<String>| {
            let fails = message.payload() == "fails";
            let recorded = record(message);
            async move {
                recorded.await?;
                if fails { Err(HandlerError::from("out of stock")) } else { Ok(()) }
            }
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).declare(false);
        let consumer = builder.start(handler).await.unwrap();
        fixture.send("fails").await;
        let begun = Instant::now();
        for _ in 0..3 {
            let failing = next(&mut seen).await;
            assert_eq!((failing.payload().as_str(), failing.redelivered()), ("fails", false));
            // A held message does not block others.
            fixture.send("works").await;
            assert_eq!(next(&mut seen).await.payload(), "works");
        }
        assert!(begun.elapsed() >= Duration::from_secs(3), "it went back unpaced");
        assert_eq!((consumer.counters().dead_lettered, consumer.counters().losses), (0, 0));

        fixture.mq.declare_queue(&Queue::new(fixture.dead_letters()).classic()).await.unwrap();
        let dead = fixture.take(&fixture.dead_letters()).await;
        assert_eq!(dead.attempt(), 1);
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn retry_and_dead_letter_are_logged_with_reason() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
    let consumer = mq
        .consumer::<String>("orders")
        .retry(RetryPolicy::fixed(2, MOMENT))
        .start(always_fails)
        .await
        .unwrap();
    mq.send_to_queue("orders", "o-1").id("id-1").await.unwrap();
    mq.publisher::<Bytes>("", "orders")
        .codec(RawBytes::of_type("application/json"))
        .send(&Bytes::from_static(b"{"))
        .id("id-2")
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;

    assert_eq!(consumer.counters().dead_lettered, 1);
    let retried = log.lines_with(&["INFO", "id-1", "attempt=1", "out of stock", "will be retried"]);
    assert_eq!(retried.len(), 1);
    for said in [
        ["id-1", "orders.dlq", "exhausted 2 attempts: out of stock"],
        ["id-2", "orders.parked", "read the body as JSON"],
    ] {
        let said = [&["WARN", "queue=orders", "a message was dead-lettered or parked"][..], &said]
            .concat();
        assert_eq!(log.lines_with(&said).len(), 1, "{said:?}");
    }
    mq.close().await.unwrap();
}
