//! Tests that publish raw messages or inspect every property.

use std::{assert_matches, future::poll_fn, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::timeout;

use crate::{
    Client, Message, Queue, RetryPolicy,
    envelope::{HeaderValue, Headers},
    error::HandlerError,
    idempotency::MemoryIdempotencyStore,
    on_every_broker,
    support::Broker,
    transport::{ConsumeEvent, Delivery, Outgoing, Properties, Subscription},
};

const SOON: Duration = Duration::from_secs(30);
const MOMENT: Duration = Duration::from_millis(10);

struct Fixture {
    mq: Client,
    queue: String,
}

impl Fixture {
    async fn new(broker: &Broker) -> Self {
        let mq = crate::connect(&*broker.url).await.unwrap();
        let queue = broker.name("raw");
        mq.declare_queue(&Queue::new(&*queue).dead_letters()).await.unwrap();
        Self { mq, queue }
    }

    async fn publish(&self, properties: Properties, body: &'static [u8]) {
        let message = Outgoing {
            exchange: "".into(),
            routing_key: self.queue.clone().into(),
            mandatory: true,
            is_copy: false,
            properties,
            body: Bytes::from_static(body),
        };
        self.mq.publish(Arc::new(message)).await.unwrap();
    }

    /// Takes the first message from a queue, with all its properties.
    async fn take(&self, queue: &str) -> Delivery {
        let link = self.mq.consuming_link().await.unwrap();
        let subscription = Subscription {
            queue: queue.to_owned(),
            prefetch: 1,
            exclusive: false,
            arguments: Headers::new(),
        };
        let mut channel = link.subscribe(subscription).await.unwrap();
        let event = timeout(SOON, poll_fn(|context| channel.poll_next(context))).await;
        let ConsumeEvent::Delivery(delivery) = event.expect("nothing came") else {
            panic!("the subscription ended")
        };
        channel.settler().ack(delivery.tag);
        channel.close().await.unwrap();
        delivery
    }

    fn dead_letters(&self) -> String {
        format!("{}.dlq", self.queue)
    }

    fn parked(&self) -> String {
        format!("{}.parked", self.queue)
    }
}

async fn always_fails(_: Message<String>) -> Result<(), HandlerError> {
    Err(HandlerError::transient("no"))
}

fn with_headers<const N: usize>(headers: [(&str, HeaderValue); N]) -> Properties {
    let headers = headers
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect::<Headers>()
        .into();
    Properties { headers, message_id: Some("m-1".into()), ..Properties::default() }
}

on_every_broker! {
    async fn copies_keep_properties_except_routing_ones(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let arrived = Properties {
            content_type: Some("application/json".into()),
            content_encoding: Some("identity".to_owned()),
            delivery_mode: Some(1),
            correlation_id: Some("corr-property".to_owned()),
            reply_to: Some("answers".to_owned()),
            expiration: Some("60000".to_owned()),
            timestamp: Some(1_767_323_045),
            message_type: Some("type-property".to_owned()),
            user_id: Some("guest".to_owned()),
            app_id: Some("app".to_owned()),
            ..with_headers([
                ("x-acemq-id", "h-1".into()),
                ("x-acemq-of-a-later-version", 1.into()),
                ("CC", HeaderValue::List(vec!["nobody-is-here".into()])),
                ("x-death", HeaderValue::List(Vec::new())),
                ("x-first-death-queue", "other".into()),
                ("x-delivery-count", 7_i64.into()),
                ("decimal", HeaderValue::Decimal { scale: 2, value: 5 }),
                ("opaque", HeaderValue::OpaqueText(Bytes::from_static(b"\xff"))),
                ("bytes", Bytes::from_static(b"\x00\xff").into()),
                ("timestamp", HeaderValue::Timestamp(7)),
                ("acemq-replayed-at", "2026-02-03T04:05:06.789000+00:00".into()),
                (
                    "list",
                    HeaderValue::List(vec!["text".into(), HeaderValue::Null, 1_i16.into()]),
                ),
            ])
        };
        // The memory broker refuses priorities instead of ignoring them.
        let priority = broker.memory.is_none().then_some(3);
        fixture.publish(Properties { priority, ..arrived.clone() }, b"\"o-1\"").await;
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .retry(RetryPolicy::fixed(3, MOMENT))
            .start(always_fails)
            .await
            .unwrap();
        let dead = fixture.take(&fixture.dead_letters()).await;
        consumer.close().await.unwrap();

        assert_eq!(&dead.body[..], b"\"o-1\"");
        let mut properties = *dead.properties;
        let headers = std::mem::take(&mut properties.headers);
        let expected = Properties {
            priority,
            delivery_mode: Some(Properties::PERSISTENT),
            expiration: None,
            user_id: None,
            headers: Headers::new().into(),
            ..arrived.clone()
        };
        assert_eq!(properties, expected);
        for gone in ["CC", "x-death", "x-first-death-queue", "x-delivery-count", "acemq-reply-to"] {
            assert_eq!(headers.get(gone), None, "{gone}");
        }
        for (name, value) in &*arrived.headers {
            let is_gone = ["CC", "x-death", "x-first-death-queue", "x-delivery-count"];
            if !is_gone.contains(&&**name) {
                assert_eq!(headers.get(name), Some(value), "{name}");
            }
        }
        assert_eq!(headers["x-acemq-attempt"], HeaderValue::I32(3));
        assert_eq!(headers["x-acemq-error"].as_str(), Some("exhausted 3 attempts: no"));
        fixture.mq.close().await.unwrap();
    }

    // promise: RT-2
    async fn undecodable_parked_message_keeps_raw_headers(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let arrived = with_headers([
            ("x-acemq-attempt", "abc".into()),
            ("x-acemq-version", (-1).into()),
            ("x-tenant", "acme".into()),
        ]);
        let consumer = fixture.mq.consumer::<String>(&*fixture.queue).start(always_fails).await.unwrap();
        fixture.publish(arrived.clone(), b"{\"a").await;
        let parked = fixture.take(&fixture.parked()).await;
        let mut headers = parked.properties.headers;
        let error = headers.remove("x-acemq-error").unwrap();
        assert!(error.as_str().unwrap().starts_with("could not be decoded: "), "{error:?}");
        assert_matches!(headers.remove("x-acemq-failed-at"), Some(HeaderValue::I64(1..)));
        assert_eq!(headers.remove("x-acemq-original-exchange"), Some("".into()));
        assert_eq!(headers.remove("x-acemq-original-routing-key"), Some((&*fixture.queue).into()));
        assert_eq!(headers, arrived.headers);
        assert_eq!(&parked.body[..], b"{\"a");
        assert_eq!(parked.properties.content_type, None);
        consumer.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn forged_attempt_header_does_not_loop_consumer(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .retry(RetryPolicy::fixed(2, MOMENT))
            .start(always_fails)
            .await
            .unwrap();
        let forged: [(HeaderValue, i32); 6] = [
            ((-1).into(), 2),
            ("abc".into(), 2),
            ("9223372036854775808".into(), 2),
            (HeaderValue::Null, 2),
            (2.into(), 2),
            (i32::MAX.into(), i32::MAX),
        ];
        for (attempt, at_last) in forged {
            fixture.publish(with_headers([("x-acemq-attempt", attempt.clone())]), b"\"o-1\"").await;
            let dead = fixture.take(&fixture.dead_letters()).await;
            let headers = dead.properties.headers;
            assert_eq!(headers["x-acemq-attempt"], HeaderValue::I32(at_last), "{attempt:?}");
        }
        consumer.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn foreign_message_gets_envelope_on_first_copy(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .idempotent(MemoryIdempotencyStore::new())
            .allow_missing_ids()
            .retry(RetryPolicy::fixed(2, MOMENT))
            .start(always_fails)
            .await
            .unwrap();
        fixture.publish(Properties::default(), b"\"o-1\"").await;
        let dead = fixture.take(&fixture.dead_letters()).await;
        let headers = &dead.properties.headers;
        let id = headers["x-acemq-id"].as_str().unwrap();
        assert_eq!(dead.properties.message_id.as_deref(), Some(id));
        assert_eq!(headers["x-acemq-correlation"].as_str(), Some(id));
        assert_eq!(headers["x-acemq-type"].as_str(), Some(&*fixture.queue));
        assert_matches!(headers["x-acemq-first-seen"], HeaderValue::I64(ms) if ms > 1_700_000_000_000);
        assert_eq!(headers["x-acemq-attempt"], HeaderValue::I32(2));
        consumer.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn retry_drops_stale_error_header(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let handler = |message: Message<String>| async move {
            if message.attempt() == 1 {
                return Err(HandlerError::transient("no"));
            }
            assert_eq!(message.envelope().error(), None);
            Ok(())
        };
        let consumer = fixture
            .mq
            .consumer::<String>(&*fixture.queue)
            .retry(RetryPolicy::fixed(2, MOMENT))
            .start(handler)
            .await
            .unwrap();
        fixture.publish(with_headers([("x-acemq-error", "long ago".into())]), b"\"o-1\"").await;
        testkit::eventually("it is acknowledged", SOON, async || {
            consumer.counters().acknowledged == 1
        })
        .await;
        // A copy may be handled before its original is settled.
        consumer.close().await.unwrap();
        assert_eq!(consumer.counters().retried, 1);
        fixture.mq.close().await.unwrap();
    }
}
