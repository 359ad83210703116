use std::sync::Arc;

use super::{conformance, fixture::*};
use crate::{envelope::HeaderValue, transport::ExchangeType};

conformance!(
    direct_exchange_routes_by_exact_key,
    fanout_exchange_ignores_routing_key,
    topic_exchange_matches_by_words,
    cc_and_bcc_route_and_bcc_is_stripped,
    overlapping_bindings_deliver_one_copy,
    default_exchange_routes_by_queue_name,
    unbind_stops_routing,
);

/// The routing keys of a queue's messages.
async fn keys(fixture: &Fixture, queue: &str) -> Vec<String> {
    fixture.drain(queue).await.into_iter().map(|delivery| delivery.routing_key.into()).collect()
}

async fn topic_exchange_matches_by_words(fixture: Arc<Fixture>) {
    let keys_sent = ["", ".", "a", "a.", "a..b", "a.b", "a.b.c", "a.x.b", "b", "x.y.b"];
    let expected: [(&str, &[&str]); 14] = [
        ("#", &keys_sent),
        ("", &[""]),
        ("*", &["a", "b"]),
        ("*.*", &[".", "a.", "a.b"]),
        ("*.b", &["a.b"]),
        ("#.b", &["a..b", "a.b", "a.x.b", "b", "x.y.b"]),
        ("a", &["a"]),
        ("a.#", &["a", "a.", "a..b", "a.b", "a.b.c", "a.x.b"]),
        ("a.*", &["a.", "a.b"]),
        ("a..b", &["a..b"]),
        ("a.*.b", &["a..b", "a.x.b"]),
        ("a.#.b", &["a..b", "a.b", "a.x.b"]),
        ("#.a.#", &["a", "a.", "a..b", "a.b", "a.b.c", "a.x.b"]),
        ("*.#", &[".", "a", "a.", "a..b", "a.b", "a.b.c", "a.x.b", "b", "x.y.b"]),
    ];
    let exchange = fixture.exchange(ExchangeType::Topic).await;
    let mut queues = Vec::new();
    for (pattern, _) in expected {
        let queue = fixture.queue().await;
        fixture.bind(&queue, &exchange, pattern).await;
        queues.push(queue);
    }
    for key in keys_sent {
        fixture.publish(message(&exchange, key, "")).await.unwrap();
    }
    for ((pattern, matching), queue) in expected.into_iter().zip(queues) {
        assert_eq!(keys(&fixture, &queue).await, matching, "bound with {pattern:?}");
    }
}

async fn direct_exchange_routes_by_exact_key(fixture: Arc<Fixture>) {
    let exchange = fixture.exchange(ExchangeType::Direct).await;
    let one = fixture.queue().await;
    let two = fixture.queue().await;
    fixture.bind(&one, &exchange, "a.b").await;
    fixture.bind(&two, &exchange, "#").await;
    fixture.bind(&two, &exchange, "").await;
    for (key, routed) in [("a.b", true), ("a", false), ("#", true), ("", true), ("A.B", false)] {
        let verdict = fixture.publish(message(&exchange, key, "")).await;
        assert_eq!(!is_unroutable(&verdict), routed, "{key:?}");
    }
    assert_eq!(keys(&fixture, &one).await, ["a.b"]);
    assert_eq!(keys(&fixture, &two).await, ["#", ""]);
}

async fn fanout_exchange_ignores_routing_key(fixture: Arc<Fixture>) {
    let exchange = fixture.exchange(ExchangeType::Fanout).await;
    let one = fixture.queue().await;
    let two = fixture.queue().await;
    fixture.bind(&one, &exchange, "").await;
    fixture.bind(&two, &exchange, "ignored").await;
    fixture.publish(message(&exchange, "any.key", "")).await.unwrap();
    assert_eq!(keys(&fixture, &one).await, ["any.key"]);
    assert_eq!(keys(&fixture, &two).await, ["any.key"]);
}

async fn default_exchange_routes_by_queue_name(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    fixture.send(&queue, "here").await;
    let verdict = fixture.publish(message("", &format!("{queue}.not"), "")).await;
    assert!(is_unroutable(&verdict));
    let deliveries = fixture.drain(&queue).await;
    assert_eq!(bodies(&deliveries), ["here"]);
    assert_eq!((deliveries[0].exchange.as_str(), &*deliveries[0].routing_key), ("", &*queue));
}

async fn overlapping_bindings_deliver_one_copy(fixture: Arc<Fixture>) {
    let exchange = fixture.exchange(ExchangeType::Topic).await;
    let queue = fixture.queue().await;
    for pattern in ["#", "a.*", "*.b", "a.b", "a.b"] {
        fixture.bind(&queue, &exchange, pattern).await;
    }
    fixture.publish(message(&exchange, "a.b", "once")).await.unwrap();
    assert_eq!(bodies(&fixture.drain(&queue).await), ["once"]);
}

async fn unbind_stops_routing(fixture: Arc<Fixture>) {
    let exchange = fixture.exchange(ExchangeType::Direct).await;
    let queue = fixture.queue().await;
    fixture.bind(&queue, &exchange, "a").await;
    fixture.bind(&queue, &exchange, "b").await;
    fixture.publish(message(&exchange, "a", "before")).await.unwrap();

    let bound = binding(&queue, &exchange, "a");
    fixture.link.unbind(&bound).await.unwrap();
    assert!(is_unroutable(&fixture.publish(message(&exchange, "a", "after")).await));
    fixture.publish(message(&exchange, "b", "other")).await.unwrap();
    assert_eq!(bodies(&fixture.drain(&queue).await), ["before", "other"]);

    fixture.link.unbind(&bound).await.unwrap();
    let missing = binding(&queue, &testkit::unique("missing"), "a");
    fixture.link.unbind(&missing).await.unwrap();
}

async fn cc_and_bcc_route_and_bcc_is_stripped(fixture: Arc<Fixture>) {
    let to = fixture.queue().await;
    let copy = fixture.queue().await;
    let blind = fixture.queue().await;
    let list = |keys: &[&String]| -> HeaderValue {
        keys.iter().map(|key| HeaderValue::from(key.as_str())).collect::<Vec<_>>().into()
    };
    let sent = with_header(message("", &to, "copied"), "CC", list(&[&copy, &to]));
    fixture.publish(with_header(sent, "BCC", list(&[&blind]))).await.unwrap();
    for queue in [&to, &copy, &blind] {
        let deliveries = fixture.drain(queue).await;
        assert_eq!(bodies(&deliveries), ["copied"]);
        assert_eq!(deliveries[0].routing_key, to);
        let headers = &deliveries[0].properties.headers;
        assert_eq!(headers.get("CC"), Some(&list(&[&copy, &to])));
        assert!(!headers.contains_key("BCC"));
    }

    let only_copied = message("", &testkit::unique("nowhere"), "only copied");
    fixture.publish(with_header(only_copied, "CC", list(&[&copy]))).await.unwrap();
    assert_eq!(bodies(&fixture.drain(&copy).await), ["only copied"]);
}
