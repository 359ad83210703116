//! Replaying runs that failed midway.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use testkit::eventually;

use super::{Fixture, SOON, arrivals, shout};
use crate::{
    Client, HandlerError, Message,
    envelope::HeaderValue,
    itinerary::Itinerary,
    on_every_broker,
    pipeline::Pipeline,
    transport::{Delivery, Outgoing},
};

/// Republishes a dead letter to its queue with its attempts reset, as a replay does.
async fn replay(mq: &Client, queue: &str, dead: Delivery) {
    let mut properties = *dead.properties;
    properties.headers.remove("x-acemq-error");
    properties.headers.insert("x-acemq-attempt".to_owned(), 1.into());
    properties.headers.insert("acemq-replayed-from".to_owned(), format!("{queue}.dlq").into());
    properties.headers.insert("acemq-replay-count".to_owned(), 1.into());
    let message = Outgoing {
        exchange: "".into(),
        routing_key: queue.into(),
        mandatory: true,
        is_copy: false,
        properties,
        body: dead.body,
    };
    mq.publish(Arc::new(message)).await.unwrap();
}

on_every_broker! {
    // promise: PL-13
    async fn replayed_run_resumes_at_failed_step_with_run_id(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b", "c"]).await;
        let (arrived, seen) = arrivals();
        let works = Arc::new(AtomicBool::new(false));
        let runs = Arc::new(Mutex::new(Vec::new()));
        let first = {
            let runs = Arc::clone(&runs);
            move |message: Message<String>| {
                runs.lock().unwrap().push("a".to_owned());
                shout(message)
            }
        };
        let second = {
            let works = Arc::clone(&works);
            let runs = Arc::clone(&runs);
            move |message: Message<String>| {
                let works = works.load(Ordering::SeqCst);
                let route = message.envelope().route().map(|route| route.run_id.clone());
                runs.lock().unwrap().push(format!("b {}", route.unwrap_or_default()));
                async move {
                    if works { Ok(Some(message.into_payload())) } else { Err(HandlerError::fatal("no")) }
                }
            }
        };
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", first)
            .step("b", second)
            .last("c", arrived)
            .start()
            .await
            .unwrap();
        let run = line.send(&"o-1".to_owned()).await.unwrap().run_id;
        let (dead, _) = fixture.take_dead("b").await;
        assert_eq!(dead.properties.headers["x-acemq-route-id"].as_str(), Some(&*run));

        works.store(true, Ordering::SeqCst);
        replay(&fixture.mq, &fixture.queue("b"), dead).await;
        eventually("it arrived", SOON, async || *seen.lock().unwrap() == ["O-1"]).await;
        let at_second = format!("b {run}");
        assert_eq!(*runs.lock().unwrap(), ["a", &*at_second, &*at_second]);
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    // promise: PL-13
    async fn replayed_itinerary_resumes_at_failed_stop(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b", "c", "end"]).await;
        fixture.declare_elsewhere("c").await;
        let works = Arc::new(AtomicBool::new(false));
        let second = {
            let works = Arc::clone(&works);
            move |message: Message<String>| {
                let works = works.load(Ordering::SeqCst);
                async move { if works { shout(message).await } else { Err(HandlerError::fatal("no")) } }
            }
        };
        let (arrived, _) = arrivals();
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", shout)
            .step("b", second)
            .last("end", arrived)
            .start()
            .await
            .unwrap();
        let mut slip = Itinerary::empty();
        for step in ["a", "b", "c"] {
            slip = slip.then(&*fixture.name, step, step);
        }
        line.send(&"o-1".to_owned()).along(slip).await.unwrap();
        let (dead, _) = fixture.take_dead("b").await;
        let HeaderValue::Text(slip) = &dead.properties.headers[Itinerary::HEADER] else {
            panic!("{dead:?}")
        };
        // The slip records the progress.
        assert_eq!(Itinerary::parse(slip).unwrap().to_string(), "done: a, next: b -> c");

        works.store(true, Ordering::SeqCst);
        replay(&fixture.mq, &fixture.queue("b"), dead).await;
        let last = fixture.take_at("c").await;
        let slip = last.properties.headers[Itinerary::HEADER].as_str().unwrap();
        assert_eq!(Itinerary::parse(slip).unwrap().to_string(), "done: a -> b, next: c");
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}
