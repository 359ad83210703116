use std::sync::Arc;

use super::{bench::*, conformance};
use crate::{
    envelope::HeaderValue,
    error::ErrorKind,
    transport::{ExchangeKind, ExchangeSpec},
};

conformance!(
    alternate_chain_ends_at_match_or_cycle,
    dead_letter_uses_alternate_exchange,
    alternate_exchange_mismatch_is_conflict,
    alternate_may_be_internal_or_declared_later,
    non_string_alternate_exchange_is_rejected,
    cc_routing_precedes_alternate_exchange,
    default_exchange_is_not_an_alternate,
    unroutable_message_goes_to_alternate_exchange,
);

/// An exchange of this kind with an alternate exchange.
async fn with_alternate_to(bench: &Bench, kind: ExchangeKind, alternate: &str) -> String {
    let name = bench.exchange_name();
    let spec = with_alternate(exchange(&name, kind), alternate);
    bench.link.declare_exchange(&spec).await.unwrap();
    name
}

async fn is_routed(bench: &Bench, exchange: &str, key: &str) -> bool {
    !is_unroutable(&bench.publish(message(exchange, key, key)).await)
}

/// A fanout exchange and its queue, to receive unroutable messages.
async fn rest(bench: &Bench) -> (String, String) {
    let (exchange, queue) = (bench.exchange(ExchangeKind::Fanout).await, bench.queue().await);
    bench.bind(&queue, &exchange, "").await;
    (exchange, queue)
}

async fn unroutable_message_goes_to_alternate_exchange(bench: Arc<Bench>) {
    let (alternate, rest) = rest(&bench).await;
    for kind in [ExchangeKind::Direct, ExchangeKind::Topic, ExchangeKind::Headers] {
        let exchange = with_alternate_to(&bench, kind, &alternate).await;
        assert!(is_routed(&bench, &exchange, "nobody's").await, "it is not returned: {kind:?}");
        let letter = bench.drain(&rest).await.remove(0);
        assert_eq!((&*letter.exchange, letter.routing_key.as_str()), (&*exchange, "nobody's"));
        assert!(letter.properties.headers.is_empty());
    }
    let exchange = with_alternate_to(&bench, ExchangeKind::Direct, &alternate).await;
    let queue = bench.queue().await;
    bench.bind(&queue, &exchange, "mine").await;
    assert!(is_routed(&bench, &exchange, "mine").await);
    assert_eq!(bodies(&bench.drain(&queue).await), ["mine"]);
    assert!(bench.drain(&rest).await.is_empty());
}

async fn alternate_chain_ends_at_match_or_cycle(bench: Arc<Bench>) {
    let (last, rest) = rest(&bench).await;
    let second = with_alternate_to(&bench, ExchangeKind::Direct, &last).await;
    let first = with_alternate_to(&bench, ExchangeKind::Topic, &second).await;
    let middle = bench.queue().await;
    bench.bind(&middle, &second, "middle").await;
    for key in ["middle", "nobody's"] {
        assert!(is_routed(&bench, &first, key).await);
    }
    assert_eq!(bodies(&bench.drain(&middle).await), ["middle"]);
    assert_eq!(bodies(&bench.drain(&rest).await), ["nobody's"]);

    // Each is the other's alternate.
    let one = bench.exchange_name();
    let two = with_alternate_to(&bench, ExchangeKind::Direct, &one).await;
    let spec = with_alternate(exchange(&one, ExchangeKind::Direct), &two);
    bench.link.declare_exchange(&spec).await.unwrap();
    bench.bind(&rest, &one, "here").await;
    assert!(is_routed(&bench, &two, "here").await);
    assert!(!is_routed(&bench, &two, "nowhere").await);
}

async fn cc_routing_precedes_alternate_exchange(bench: Arc<Bench>) {
    let (alternate, rest) = rest(&bench).await;
    let exchange = with_alternate_to(&bench, ExchangeKind::Direct, &alternate).await;
    let copied = bench.queue().await;
    bench.bind(&copied, &exchange, "copy").await;
    let copy = HeaderValue::List(vec!["copy".into()]);
    let sent = with_header(message(&exchange, "nobody's", ""), "CC", copy.clone());
    bench.publish(sent).await.unwrap();
    assert_eq!(bench.drain(&copied).await.len(), 1);
    assert!(bench.drain(&rest).await.is_empty());

    // The alternate exchange routes by CC keys too.
    let by_key = bench.exchange(ExchangeKind::Direct).await;
    let exchange = with_alternate_to(&bench, ExchangeKind::Direct, &by_key).await;
    bench.bind(&rest, &by_key, "copy").await;
    bench.publish(with_header(message(&exchange, "nobody's", ""), "CC", copy)).await.unwrap();
    assert_eq!(bench.drain(&rest).await.len(), 1);
}

async fn alternate_may_be_internal_or_declared_later(bench: Arc<Bench>) {
    let later = bench.exchange_name();
    let exchange = with_alternate_to(&bench, ExchangeKind::Topic, &later).await;
    assert!(!is_routed(&bench, &exchange, "key").await, "as if there were none");
    let internal =
        ExchangeSpec { internal: true, ..super::bench::exchange(&later, ExchangeKind::Fanout) };
    bench.link.declare_exchange(&internal).await.unwrap();
    assert!(!is_routed(&bench, &exchange, "key").await, "it has no queue");
    let queue = bench.queue().await;
    bench.bind(&queue, &later, "").await;
    assert!(is_routed(&bench, &exchange, "key").await);
    assert_eq!(bodies(&bench.drain(&queue).await), ["key"]);
}

async fn default_exchange_is_not_an_alternate(bench: Arc<Bench>) {
    let exchange = with_alternate_to(&bench, ExchangeKind::Direct, "").await;
    let queue = bench.queue().await;
    assert!(!is_routed(&bench, &exchange, &queue).await);
}

async fn dead_letter_uses_alternate_exchange(bench: Arc<Bench>) {
    let (alternate, rest) = rest(&bench).await;
    let exchange = with_alternate_to(&bench, ExchangeKind::Direct, &alternate).await;
    let queue = bench.queue_with([("x-dead-letter-exchange", exchange.into())]).await;
    bench.send(&queue, "rejected").await;
    bench.reject_one(&queue).await;
    assert_eq!(bodies(&bench.take(&rest, 1).await), ["rejected"]);
}

async fn non_string_alternate_exchange_is_rejected(bench: Arc<Bench>) {
    let name = bench.exchange_name();
    for alternate in [1.into(), HeaderValue::Null, true.into()] {
        let mut senseless = exchange(&name, ExchangeKind::Topic);
        senseless.arguments.insert("alternate-exchange".to_owned(), alternate);
        assert_eq!(kind(bench.link.declare_exchange(&senseless).await), ErrorKind::Config);
    }
    assert!(!bench.link.exchange_exists(&name).await.unwrap());
}

async fn alternate_exchange_mismatch_is_conflict(bench: Arc<Bench>) {
    let with = with_alternate_to(&bench, ExchangeKind::Topic, "here").await;
    let without = bench.exchange(ExchangeKind::Topic).await;
    let spec = |name: &str| exchange(name, ExchangeKind::Topic);
    let cases = [
        (with_alternate(spec(&with), "there"), ("there", "here")),
        (spec(&with), ("none", "here")),
        (with_alternate(spec(&without), "there"), ("there", "none")),
    ];
    for (different, expected) in cases {
        let error = bench.link.declare_exchange(&different).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
        let conflict = error.conflict().unwrap();
        assert_eq!(conflict.argument, "alternate-exchange");
        assert_eq!((&*conflict.declared, &*conflict.existing), expected);
    }
    bench.link.declare_exchange(&with_alternate(spec(&with), "here")).await.unwrap();
}
