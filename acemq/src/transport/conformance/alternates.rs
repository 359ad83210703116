use std::sync::Arc;

use super::{conformance, fixture::*};
use crate::{
    envelope::HeaderValue,
    error::ErrorKind,
    transport::{ExchangeSpec, ExchangeType},
};

conformance!(
    alternate_chain_ends_at_match_or_cycle,
    dead_letter_uses_alternate_exchange,
    alternate_exchange_mismatch_is_conflict,
    alternate_may_be_internal_or_declared_later,
    non_string_alternate_exchange_is_rejected,
    non_string_alternate_creates_nothing_and_reveals_differences,
    cc_routing_precedes_alternate_exchange,
    default_exchange_is_not_an_alternate,
    unroutable_message_goes_to_alternate_exchange,
);

/// An exchange of this kind with an alternate exchange.
async fn with_alternate_to(fixture: &Fixture, kind: ExchangeType, alternate: &str) -> String {
    let name = fixture.exchange_name();
    let spec = with_alternate(exchange(&name, kind), alternate);
    fixture.link.declare_exchange(&spec).await.unwrap();
    name
}

async fn is_routed(fixture: &Fixture, exchange: &str, key: &str) -> bool {
    !is_unroutable(&fixture.publish(message(exchange, key, key)).await)
}

/// A fanout exchange and its queue, to receive unroutable messages.
async fn rest(fixture: &Fixture) -> (String, String) {
    let exchange = fixture.exchange(ExchangeType::Fanout).await;
    let queue = fixture.queue().await;
    fixture.bind(&queue, &exchange, "").await;
    (exchange, queue)
}

async fn unroutable_message_goes_to_alternate_exchange(fixture: Arc<Fixture>) {
    let (alternate, rest) = rest(&fixture).await;
    for kind in [ExchangeType::Direct, ExchangeType::Topic, ExchangeType::Headers] {
        let exchange = with_alternate_to(&fixture, kind, &alternate).await;
        assert!(is_routed(&fixture, &exchange, "nobody's").await, "it is not returned: {kind:?}");
        let letter = fixture.drain(&rest).await.remove(0);
        assert_eq!((&*letter.exchange, letter.routing_key.as_str()), (&*exchange, "nobody's"));
        assert!(letter.properties.headers.is_empty());
    }
    let exchange = with_alternate_to(&fixture, ExchangeType::Direct, &alternate).await;
    let queue = fixture.queue().await;
    fixture.bind(&queue, &exchange, "mine").await;
    assert!(is_routed(&fixture, &exchange, "mine").await);
    assert_eq!(bodies(&fixture.drain(&queue).await), ["mine"]);
    assert!(fixture.drain(&rest).await.is_empty());
}

async fn alternate_chain_ends_at_match_or_cycle(fixture: Arc<Fixture>) {
    let (last, rest) = rest(&fixture).await;
    let second = with_alternate_to(&fixture, ExchangeType::Direct, &last).await;
    let first = with_alternate_to(&fixture, ExchangeType::Topic, &second).await;
    let middle = fixture.queue().await;
    fixture.bind(&middle, &second, "middle").await;
    for key in ["middle", "nobody's"] {
        assert!(is_routed(&fixture, &first, key).await);
    }
    assert_eq!(bodies(&fixture.drain(&middle).await), ["middle"]);
    assert_eq!(bodies(&fixture.drain(&rest).await), ["nobody's"]);

    // Each is the other's alternate.
    let one = fixture.exchange_name();
    let two = with_alternate_to(&fixture, ExchangeType::Direct, &one).await;
    let spec = with_alternate(exchange(&one, ExchangeType::Direct), &two);
    fixture.link.declare_exchange(&spec).await.unwrap();
    fixture.bind(&rest, &one, "here").await;
    assert!(is_routed(&fixture, &two, "here").await);
    assert!(!is_routed(&fixture, &two, "nowhere").await);
}

async fn cc_routing_precedes_alternate_exchange(fixture: Arc<Fixture>) {
    let (alternate, rest) = rest(&fixture).await;
    let exchange = with_alternate_to(&fixture, ExchangeType::Direct, &alternate).await;
    let copied = fixture.queue().await;
    fixture.bind(&copied, &exchange, "copy").await;
    let copy = HeaderValue::List(vec!["copy".into()]);
    let sent = with_header(message(&exchange, "nobody's", ""), "CC", copy.clone());
    fixture.publish(sent).await.unwrap();
    assert_eq!(fixture.drain(&copied).await.len(), 1);
    assert!(fixture.drain(&rest).await.is_empty());

    // The alternate exchange routes by CC keys too.
    let by_key = fixture.exchange(ExchangeType::Direct).await;
    let exchange = with_alternate_to(&fixture, ExchangeType::Direct, &by_key).await;
    fixture.bind(&rest, &by_key, "copy").await;
    fixture.publish(with_header(message(&exchange, "nobody's", ""), "CC", copy)).await.unwrap();
    assert_eq!(fixture.drain(&rest).await.len(), 1);
}

async fn alternate_may_be_internal_or_declared_later(fixture: Arc<Fixture>) {
    let later = fixture.exchange_name();
    let exchange = with_alternate_to(&fixture, ExchangeType::Topic, &later).await;
    assert!(!is_routed(&fixture, &exchange, "key").await, "as if there were none");
    let internal =
        ExchangeSpec { internal: true, ..super::fixture::exchange(&later, ExchangeType::Fanout) };
    fixture.link.declare_exchange(&internal).await.unwrap();
    assert!(!is_routed(&fixture, &exchange, "key").await, "it has no queue");
    let queue = fixture.queue().await;
    fixture.bind(&queue, &later, "").await;
    assert!(is_routed(&fixture, &exchange, "key").await);
    assert_eq!(bodies(&fixture.drain(&queue).await), ["key"]);
}

async fn default_exchange_is_not_an_alternate(fixture: Arc<Fixture>) {
    let exchange = with_alternate_to(&fixture, ExchangeType::Direct, "").await;
    let queue = fixture.queue().await;
    assert!(!is_routed(&fixture, &exchange, &queue).await);
}

async fn dead_letter_uses_alternate_exchange(fixture: Arc<Fixture>) {
    let (alternate, rest) = rest(&fixture).await;
    let exchange = with_alternate_to(&fixture, ExchangeType::Direct, &alternate).await;
    let queue = fixture.queue_with([("x-dead-letter-exchange", exchange.into())]).await;
    fixture.send(&queue, "rejected").await;
    fixture.reject_one(&queue).await;
    assert_eq!(bodies(&fixture.take(&rest, 1).await), ["rejected"]);
}

async fn non_string_alternate_exchange_is_rejected(fixture: Arc<Fixture>) {
    let name = fixture.exchange_name();
    for alternate in [1.into(), HeaderValue::Null, true.into()] {
        let mut senseless = exchange(&name, ExchangeType::Topic);
        senseless.arguments.insert("alternate-exchange".to_owned(), alternate);
        assert_eq!(kind(fixture.link.declare_exchange(&senseless).await), ErrorKind::Config);
    }
    assert!(!fixture.link.exchange_exists(&name).await.unwrap());
}

async fn alternate_exchange_mismatch_is_conflict(fixture: Arc<Fixture>) {
    let with = with_alternate_to(&fixture, ExchangeType::Topic, "here").await;
    let without = fixture.exchange(ExchangeType::Topic).await;
    let spec = |name: &str| exchange(name, ExchangeType::Topic);
    let cases = [
        (with_alternate(spec(&with), "there"), ("there", "here")),
        (spec(&with), ("none", "here")),
        (with_alternate(spec(&without), "there"), ("there", "none")),
    ];
    for (different, expected) in cases {
        let error = fixture.link.declare_exchange(&different).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
        let conflict = error.conflict().unwrap();
        assert_eq!(conflict.argument, "alternate-exchange");
        assert_eq!((&*conflict.declared, &*conflict.existing), expected);
    }
    fixture.link.declare_exchange(&with_alternate(spec(&with), "here")).await.unwrap();
}

async fn non_string_alternate_creates_nothing_and_reveals_differences(fixture: Arc<Fixture>) {
    let name = fixture.exchange_name();
    let valid = exchange(&name, ExchangeType::Direct);
    let mut probe = valid.clone();
    probe.arguments.insert("alternate-exchange".to_owned(), HeaderValue::Bool(false));
    fixture.link.declare_exchange(&probe).await.unwrap_err();
    assert!(!fixture.link.exchange_exists(&name).await.unwrap());

    fixture.link.declare_exchange(&valid).await.unwrap();
    for (internal, argument) in [(true, "internal"), (false, "alternate-exchange")] {
        probe.internal = internal;
        let error = fixture.link.declare_exchange(&probe).await.unwrap_err();
        assert_eq!(error.conflict().unwrap().argument, argument);
    }
}
