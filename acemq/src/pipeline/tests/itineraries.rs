//! Itineraries, as Go, Python, Ruby and Java write them.

use testkit::eventually;

use super::{Fixture, SOON, arrivals, shout, with_headers};
use crate::{
    Queue, RetryPolicy, envelope::HeaderValue, itinerary::Itinerary, on_every_broker,
    pipeline::Pipeline,
};

const SLIP: &str = "acemq-routing-slip";

/// Removes the completion times from a slip, because they vary between runs.
fn without_times(slip: &str) -> String {
    let mut rest = slip;
    let mut text = String::new();
    while let Some((before, after)) = rest.split_once(r#""completedAt":""#) {
        let (time, after) = after.split_once('"').unwrap();
        let is_rfc3339 = time.len() == 20 && time.ends_with('Z');
        assert!(is_rfc3339 || time.ends_with("+00:00"), "{time}");
        text.push_str(before);
        rest = after;
    }
    text + rest
}

on_every_broker! {
    // promises: PL-9, PL-10
    async fn step_forwards_to_next_stop_of_foreign_slip(broker: Broker) {
        let fixture = Fixture::new(&broker, &["charge", "ship"]).await;
        let (arrived, seen) = arrivals();
        // The slip overrides the next declared step.
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("charge", shout)
            .last("ship", arrived)
            .start()
            .await
            .unwrap();
        let invoices = broker.name("invoices");
        fixture.mq.declare_queue(&Queue::new(&*invoices)).await.unwrap();
        let here = format!(r#""exchange":"{}","routingKey":"charge""#, fixture.name);
        let go_ruby_java = format!(
            r#"{{"steps":[{{{here},"name":"charge"}},{{"exchange":"","routingKey":"{invoices}"}}],"done":[{{"exchange":"orders-events","routingKey":"order.validate","name":"validate","completedAt":"2026-09-09T14:03:11Z"}}]}}"#
        );
        let python = format!(
            r#"{{"steps": [{{"exchange": "{}", "routingKey": "charge", "name": "charge"}}, {{"exchange": "", "routingKey": "{invoices}"}}], "done": [{{"exchange": "orders-events", "routingKey": "order.validate", "name": "validate", "completedAt": "2026-09-09T14:03:11.000123+00:00"}}]}}"#,
            fixture.name
        );
        for slip in [go_ruby_java, python] {
            let arrived = with_headers([
                ("x-acemq-id", "m-1".into()),
                ("x-acemq-correlation", "corr-1".into()),
                ("x-acemq-causation", "cause-1".into()),
                (SLIP, slip.into()),
                ("x-tenant", "acme".into()),
            ]);
            fixture.publish("charge", arrived, "\"o-1\"").await;
            let onward = fixture.take(&invoices).await;
            assert_eq!(onward.body, "\"O-1\"");
            let headers = onward.properties.headers;
            assert_eq!(
                without_times(headers[SLIP].as_str().unwrap()),
                format!(
                    r#"{{"steps":[{{"exchange":"","routingKey":"{invoices}"}}],"done":[{{"exchange":"orders-events","routingKey":"order.validate","name":"validate",}},{{{here},"name":"charge",}}]}}"#
                )
            );
            let text = |name: &str| headers[name].as_str().unwrap();
            assert_eq!(text("x-acemq-id"), "m-1");
            assert_eq!(text("x-acemq-correlation"), "corr-1");
            assert_eq!(text("x-acemq-causation"), "m-1");
            assert_eq!(text("x-tenant"), "acme");
            // The slip keeps its format.
            assert_eq!(headers.get("x-acemq-route"), None);
        }
        assert!(seen.lock().unwrap().is_empty());
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    // promise: PL-9
    async fn send_along_carries_itinerary_without_route(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a"]).await;
        let (arrived, _) = arrivals();
        let line = Pipeline::builder(&fixture.mq, &*fixture.name).last("a", arrived).start().await.unwrap();
        let queue = broker.name("elsewhere");
        fixture.mq.declare_queue(&Queue::new(&*queue)).await.unwrap();
        let slip = Itinerary::empty().then("", &*queue, "first").then(&*fixture.name, "a", "a");
        let sent = line.send(&"o-1".to_owned()).along(slip.clone()).await.unwrap();

        let headers = fixture.take(&queue).await.properties.headers;
        assert_eq!(headers[SLIP].as_str(), Some(&*slip.to_header()));
        assert!(headers.keys().all(|name| !name.starts_with("x-acemq-route")));
        assert_eq!(headers["x-acemq-correlation"].as_str(), Some(&*sent.run_id));
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn itinerary_takes_precedence_over_route(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b", "c"]).await;
        for step in ["a", "b", "c"] {
            fixture.declare_elsewhere(step).await;
        }
        let step = Pipeline::builder(&fixture.mq, &*fixture.name).step("a", shout).join().await.unwrap();
        let slip = Itinerary::empty().then(&*fixture.name, "a", "").then(&*fixture.name, "c", "");
        let both = with_headers([
            ("x-acemq-route", "a,b".into()),
            ("x-acemq-route-position", 0.into()),
            (SLIP, slip.to_header().into()),
        ]);
        fixture.publish("a", both, "\"o-1\"").await;
        let headers = fixture.take_at("c").await.properties.headers;
        // The declared route is left untouched.
        assert_eq!(headers["x-acemq-route-position"], HeaderValue::I32(0));
        step.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    // promise: PL-12
    async fn malformed_slip_is_dead_lettered_without_retry(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a"]).await;
        fixture.declare_elsewhere("a").await;
        let policy = RetryPolicy::fixed(5, SOON);
        let step =
            Pipeline::builder(&fixture.mq, &*fixture.name).step("a", shout).retry(policy).join().await.unwrap();
        for slip in [
            "".into(),
            "a,b".into(),
            "{".into(),
            "[]".into(),
            "{}".into(),
            r#"{"steps":"a"}"#.into(),
            r#"{"steps":[{"exchange":1}]}"#.into(),
            HeaderValue::I32(7),
            HeaderValue::Null,
            HeaderValue::List(vec!["a".into()]),
            HeaderValue::OpaqueText(bytes::Bytes::from_static(b"\xff")),
        ] {
            // A valid declared route is no fallback for a malformed slip.
            let properties = with_headers([
                (SLIP, slip.clone()),
                ("x-acemq-route", "a,b".into()),
                ("x-acemq-route-position", 0.into()),
            ]);
            fixture.publish("a", properties, "\"o-1\"").await;
            let (dead, reason) = fixture.take_dead("a").await;
            let expected = "the handler rejected it: read the routing slip: ";
            assert!(reason.starts_with(expected), "{slip:?}: {reason}");
            let headers = dead.properties.headers;
            assert_eq!(headers["x-acemq-attempt"], HeaderValue::I32(1));
            assert_eq!(headers[SLIP], slip);
        }
        step.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn empty_slip_completes_run(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a"]).await;
        fixture.declare_elsewhere("a").await;
        let step = Pipeline::builder(&fixture.mq, &*fixture.name).step("a", shout).join().await.unwrap();
        for slip in [r#"{"steps":[]}"#, r#"{"steps":null,"done":null}"#] {
            fixture.publish("a", with_headers([(SLIP, slip.into())]), "\"o-1\"").await;
        }
        eventually("both are done", SOON, async || step.stats().await.unwrap().completed == 2).await;
        step.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn unroutable_stop_is_named_in_dead_letter(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a"]).await;
        fixture.declare_elsewhere("a").await;
        let step = Pipeline::builder(&fixture.mq, &*fixture.name).step("a", shout);
        let step = step.retry(RetryPolicy::none()).join().await.unwrap();
        let nobody = testkit::unique("nobody");
        let here = Itinerary::empty().then(&*fixture.name, "a", "a");
        let long = "k".repeat(300);
        for (slip, named) in [
            (here.clone().then("", &*nobody, ""), format!("the queue \"{nobody}\"")),
            (
                here.clone().then(&*nobody, "k", ""),
                format!("the key \"k\" of the exchange \"{nobody}\""),
            ),
            (here.clone().then("", &*nobody, "nap"), "the step \"nap\"".into()),
            (here.clone().then("", long, "long"), "the step \"long\"".into()),
        ] {
            let header = slip.to_header();
            fixture.publish("a", with_headers([(SLIP, (&*header).into())]), "\"o-1\"").await;
            let (dead, reason) = fixture.take_dead("a").await;
            assert!(
                reason.contains(&format!("it was handled and did not arrive at {named}: ")),
                "{reason}"
            );
            assert_eq!(dead.body, "\"o-1\"");
            assert_eq!(dead.properties.headers[SLIP].as_str(), Some(&*header));
        }
        step.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}
