//! Setting the ordering key, and the copies that keep it.

use std::time::Duration;

use acemq::{
    Envelope, ErrorKind, Event, Exchange, HandlerError, HeaderValue, Message, Queue, RetryPolicy,
    Topology, pipeline::Pipeline,
};

use super::partitions_of;
use crate::{
    consumer::fixture::{Fixture, next, recorder},
    on_every_broker,
    support::{Broker, wire},
};

const HEADER: &str = "x-acemq-ordering-key";

on_every_broker! {
    // promise: OR-7
    async fn ordering_key_survives_retry_dead_letter_import_and_replay(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (mq, queue) = (&fixture.mq, &*fixture.queue);
        let (record, mut seen) = recorder::<String>();
        let failing = mq
            .consumer::<String>(queue)
            .retry(RetryPolicy::fixed(2, Duration::from_millis(5)))
            .start(move |message| {
                drop(record(message));
                async { Err::<(), _>(HandlerError::from("out of stock")) }
            })
            .await
            .unwrap();
        mq.send_to_queue(queue, "placed").ordering_key("Bestellung Ä/1").await.unwrap();
        for attempt in 1..=2 {
            let message = next(&mut seen).await;
            assert_eq!(message.attempt(), attempt);
            assert_eq!(message.envelope().ordering_key(), Some("Bestellung Ä/1"));
            assert_eq!(message.header(HEADER), None);
        }
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        failing.close().await.unwrap();

        let dead = mq.peek(fixture.dead_letters()).messages().await.unwrap().remove(0);
        assert_eq!(dead.envelope().ordering_key(), Some("Bestellung Ä/1"));
        let exported = serde_json::to_string(&dead).unwrap();
        mq.import(queue, &serde_json::from_str(&exported).unwrap()).await.unwrap();
        assert_eq!(mq.replay(queue).await.unwrap().moved, 1);
        fixture.eventually_ready(queue, 2).await;
        for copy in wire::take(&broker, queue).await {
            assert!(copy.headers[HEADER].contains("Bestellung Ä/1"), "{copy:?}");
        }
        mq.close().await.unwrap();
    }
}

// promise: OR-7
#[tokio::test(start_paused = true)]
async fn ordering_key_survives_scheduling() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let scheduler = fixture.mq.scheduler().await.unwrap();
    let (record, mut seen) = recorder::<String>();
    let _consumer = fixture.mq.consumer::<String>(&*fixture.queue).start(record).await.unwrap();
    let later = scheduler.after(Duration::from_secs(12), "", &*fixture.queue, "remind");
    later.ordering_key("o-1").await.unwrap();
    assert_eq!(next(&mut seen).await.envelope().ordering_key(), Some("o-1"));
}

// promise: OR-7
#[tokio::test]
async fn ordering_key_survives_pipeline_hops() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let (record, mut seen) = recorder::<String>();
    let shout = |message: Message<String>| async move {
        Ok::<_, HandlerError>(Some(message.payload().to_uppercase()))
    };
    let line =
        Pipeline::builder(&mq, "line").step("a", shout).last("b", record).start().await.unwrap();
    line.send(&"placed".to_owned()).ordering_key("o-1").await.unwrap();
    let last = next(&mut seen).await;
    assert_eq!((last.payload().as_str(), last.envelope().ordering_key()), ("PLACED", Some("o-1")));
}

// promise: OR-7
#[tokio::test]
async fn follow_up_does_not_inherit_ordering_key() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    fixture.mq.send_to_queue(&fixture.queue, "placed").ordering_key("o-1").await.unwrap();
    let cause = fixture.take(&fixture.queue).await;
    assert_eq!(cause.envelope().causing("invoice.sent").ordering_key(), None);
    let (publisher, payload) = (fixture.mq.publisher("", &*fixture.queue), "sent".to_owned());
    assert!(!cause.record(&publisher, &payload).await.unwrap().headers().contains_key(HEADER));
    cause.send(&publisher, &payload).await.unwrap();
    assert!(!wire::take_one(&broker, &fixture.queue).await.headers.contains_key(HEADER));
}

#[derive(serde::Serialize)]
struct Paid(&'static str);

impl Event for Paid {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.paid";

    fn ordering_key(&self) -> Option<String> {
        Some(self.0.to_owned())
    }
}

#[tokio::test]
async fn event_names_its_ordering_key_for_every_send_and_record() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let topology = Topology::new().exchange(Exchange::topic("orders")).queue(Queue::new("all"));
    mq.declare(&topology.bind("all", "orders", "#")).await.unwrap();
    let publisher = mq.event_publisher::<Paid>().codec(acemq::Json).version(2).clone();

    mq.send(&Paid("o-1")).await.unwrap();
    publisher.send_all([&Paid("o-2"), &Paid("o-3")]).await.unwrap();
    mq.send(&Paid("o-4")).ordering_key("c-1").await.unwrap();
    assert_eq!(mq.send(&Paid("")).await.unwrap_err().kind(), ErrorKind::Encode);
    let sent = mq.peek("all").allow_requeue().messages().await.unwrap();
    let keys: Vec<_> = sent.iter().map(|it| it.envelope().ordering_key().unwrap()).collect();
    assert_eq!(keys, ["o-1", "o-2", "o-3", "c-1"]);
    for record in [mq.record(&Paid("o-5")).await, publisher.record(&Paid("o-5")).await] {
        assert_eq!(record.unwrap().headers()[HEADER], HeaderValue::from("o-5"));
    }
}

#[tokio::test]
async fn invalid_ordering_key_is_refused_before_publishing() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    let (publisher, payload) = (mq.publisher::<String>("", "orders"), "placed".to_owned());
    let long = "é".repeat(128);
    for (key, why) in [("", "empty"), (&*long, "256 bytes"), ("a\0b", "U+0000")] {
        for error in [
            publisher.send(&payload).ordering_key(key).await.unwrap_err(),
            publisher.record(&payload).ordering_key(key).await.unwrap_err(),
            Envelope::new("order.placed").with_ordering_key(key).unwrap_err(),
        ] {
            assert_eq!(error.kind(), ErrorKind::Encode);
            let text = error.to_string();
            assert!(text.contains("cannot set the ordering key") && text.contains(why), "{text}");
        }
    }
    let longest = "k".repeat(255);
    publisher.send(&payload).ordering_key(&*longest).await.unwrap();
    assert!(wire::take_one(&broker, "orders").await.headers[HEADER].contains(&longest));
}

// promise: OR-7
#[tokio::test]
async fn any_partition_key_becomes_ordering_key() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let orders = mq.partitions(partitions_of(&broker, "orders", 1), 1).await.unwrap();
    let (publisher, payload) = (orders.publisher::<String>(), "placed".to_owned());
    let (record, mut seen) = recorder::<String>();
    let _consumer = orders.consumer::<String>().start(record).await.unwrap();
    let mut keys = Vec::new();
    for key in ["o-1", "", &"k".repeat(256), &"k".repeat(257), "a\0b"] {
        publisher.send(key, &payload).await.unwrap();
        let sent = next(&mut seen).await.envelope().ordering_key().unwrap().to_owned();
        let record = publisher.record(key, &payload).await.unwrap();
        assert_eq!(record.headers()[HEADER], HeaderValue::from(&*sent));
        assert!(!keys.contains(&sent), "{sent}");
        keys.push(sent);
    }
    let of_empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    assert_eq!(keys[..2], ["o-1", of_empty]);
    assert!(keys[1..].iter().all(|key| key.len() == 64), "{keys:?}");
}
