//! Properties that are preserved across steps.

use std::time::SystemTime;

use bytes::Bytes;

use super::{Fixture, arrivals, shout, with_headers};
use crate::{
    Message, envelope::HeaderValue, on_every_broker, pipeline::Pipeline, support::Broker,
    transport::Properties, util::clock::epoch_millis,
};

fn arriving(broker: &Broker) -> Properties {
    Properties {
        content_encoding: Some("identity".to_owned()),
        delivery_mode: Some(1),
        correlation_id: Some("corr-property".to_owned()),
        reply_to: Some("answers".to_owned()),
        expiration: Some("60000".to_owned()),
        timestamp: Some(1_767_323_045),
        message_type: Some("type-property".to_owned()),
        user_id: Some("guest".to_owned()),
        app_id: Some("app".to_owned()),
        // The memory broker refuses priorities instead of ignoring them.
        priority: broker.memory.is_none().then_some(3),
        ..with_headers([
            ("x-acemq-id", "m-1".into()),
            ("x-acemq-attempt", 3.into()),
            ("x-acemq-error", "exhausted 3 attempts: no".into()),
            ("x-acemq-claim", "s3://orders/o-1".into()),
            ("x-acemq-version", 4.into()),
            ("x-acemq-first-seen", 1_767_323_045_678_i64.into()),
            ("x-acemq-route", "a,b".into()),
            ("x-acemq-route-position", 0.into()),
            ("x-acemq-of-a-later-version", 1.into()),
            ("acemq-replay-count", 2.into()),
            ("CC", HeaderValue::List(vec!["nobody-is-here".into()])),
            ("x-death", HeaderValue::List(Vec::new())),
            ("x-delivery-count", 7_i64.into()),
            ("opaque", HeaderValue::OpaqueText(Bytes::from_static(b"\xff"))),
            ("list", HeaderValue::List(vec!["text".into(), HeaderValue::Null, 1_i16.into()])),
        ])
    }
}

/// Returns the properties that the next step should receive.
fn expected(arrived: &Properties) -> Properties {
    let mut headers = arrived.headers.clone();
    for gone in ["CC", "x-death", "x-delivery-count", "x-acemq-error"] {
        headers.remove(gone);
    }
    headers.insert("x-acemq-attempt".to_owned(), 1.into());
    headers.insert("x-acemq-route-position".to_owned(), 1.into());
    headers.insert("x-acemq-correlation".to_owned(), "corr-property".into());
    headers.insert("x-acemq-causation".to_owned(), "m-1".into());
    headers.insert("x-acemq-type".to_owned(), "a".into());
    Properties {
        headers,
        delivery_mode: Some(Properties::PERSISTENT),
        expiration: None,
        user_id: None,
        ..arrived.clone()
    }
}

/// Checks and removes the deadline, which replaces the expiration.
fn without_deadline(onward: &Properties) -> Properties {
    let mut onward = onward.clone();
    let deadline = onward.headers.remove("x-acemq-expires-at").unwrap().as_i64().unwrap();
    let left = deadline - epoch_millis(SystemTime::now());
    assert!((30_000..=61_000).contains(&left), "{left}");
    onward
}

on_every_broker! {
    async fn hop_keeps_properties_except_per_delivery_ones(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        fixture.declare_elsewhere("a").await;
        fixture.declare_elsewhere("b").await;
        let step = Pipeline::builder(&fixture.mq, &*fixture.name).step("a", shout).join().await.unwrap();
        let arrived = arriving(&broker);
        fixture.publish("a", arrived.clone(), "\"o-1\"").await;
        let onward = fixture.take_at("b").await;
        // The content encoding described the old body.
        let expected = Properties { content_encoding: None, ..expected(&arrived) };
        assert_eq!(without_deadline(&onward.properties), expected);
        assert_eq!(onward.body, "\"O-1\"");
        step.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn filter_forwards_body_unchanged(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        let (arrived, _) = arrivals();
        let line = Pipeline::<String>::builder(&fixture.mq, &*fixture.name)
            .filter("a", async |_: Message<String>| anyhow::Ok(true))
            .last("b", arrived)
            .start()
            .await
            .unwrap();
        line.step("b").unwrap().close().await.unwrap();
        let mut arrived = arriving(&broker);
        arrived.content_type = Some("application/json; charset=utf-8".into());
        fixture.publish("a", arrived.clone(), " \"\\u006f-1\" ").await;
        let onward = fixture.take_at("b").await;
        assert_eq!(onward.body, " \"\\u006f-1\" ");
        assert_eq!(without_deadline(&onward.properties), expected(&arrived));

        // A missing content type stays missing.
        arrived.content_type = None;
        fixture.publish("a", arrived.clone(), "\"o-1\"").await;
        assert_eq!(without_deadline(&fixture.take_at("b").await.properties), expected(&arrived));
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}
