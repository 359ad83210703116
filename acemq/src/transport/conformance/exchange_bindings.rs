use std::sync::Arc;

use super::{conformance, fixture::*};
use crate::{
    envelope::Headers,
    error::ErrorKind,
    transport::{BindTarget, BindingSpec, ExchangeSpec, ExchangeType},
};

conformance!(
    destination_exchange_routes_by_original_key,
    exchange_cycles_deliver_one_copy,
    alternate_applies_only_without_matching_binding,
    auto_delete_cascades_to_the_source,
    exchange_binding_needs_existing_named_exchanges,
    deleting_the_destination_removes_the_binding,
    headers_select_the_destination,
);

fn between(destination: &str, source: &str, key: &str) -> BindingSpec {
    BindingSpec::new(BindTarget::Exchange(destination.to_owned()), source, key)
}

async fn is_routed(fixture: &Fixture, exchange: &str, key: &str) -> bool {
    !is_unroutable(&fixture.publish(message(exchange, key, key)).await)
}

async fn declare(fixture: &Fixture, spec: impl FnOnce(ExchangeSpec) -> ExchangeSpec) -> String {
    let name = fixture.exchange_name();
    fixture.link.declare_exchange(&spec(exchange(&name, ExchangeType::Topic))).await.unwrap();
    name
}

async fn destination_exchange_routes_by_original_key(fixture: Arc<Fixture>) {
    let source = fixture.exchange(ExchangeType::Topic).await;
    let destination = declare(&fixture, |spec| ExchangeSpec { internal: true, ..spec }).await;
    let queue = fixture.queue().await;
    fixture.bind(&queue, &destination, "*.placed").await;
    let binding = between(&destination, &source, "order.*");
    fixture.link.bind(&binding).await.unwrap();
    fixture.link.bind(&binding).await.unwrap();

    assert!(is_routed(&fixture, &source, "order.placed").await);
    assert!(!is_routed(&fixture, &source, "order.paid").await, "the destination has no match");
    assert!(!is_routed(&fixture, &source, "bid.placed").await, "the source has no match");
    let [delivery] = &fixture.drain(&queue).await[..] else { panic!("expected one message") };
    assert_eq!((&*delivery.exchange, &*delivery.routing_key), (&*source, "order.placed"));

    fixture.link.unbind(&binding).await.unwrap();
    fixture.link.unbind(&binding).await.unwrap();
    assert!(!is_routed(&fixture, &source, "order.placed").await);
}

async fn exchange_cycles_deliver_one_copy(fixture: Arc<Fixture>) {
    let queue = fixture.queue().await;
    let mut ring = Vec::new();
    for _ in 0..3 {
        let exchange = fixture.exchange(ExchangeType::Fanout).await;
        fixture.bind(&queue, &exchange, "").await;
        ring.push(exchange);
    }
    for (destination, source) in [(1, 0), (2, 1), (0, 2), (2, 0), (1, 1)] {
        fixture.link.bind(&between(&ring[destination], &ring[source], "")).await.unwrap();
    }
    assert!(is_routed(&fixture, &ring[0], "once").await);
    assert_eq!(bodies(&fixture.drain(&queue).await), ["once"]);
}

async fn headers_select_the_destination(fixture: Arc<Fixture>) {
    let source = fixture.exchange(ExchangeType::Headers).await;
    let destination = fixture.exchange(ExchangeType::Fanout).await;
    let queue = fixture.queue().await;
    fixture.bind(&queue, &destination, "").await;
    let arguments = Headers::from([("format".to_owned(), "pdf".into())]);
    let binding = BindingSpec { arguments, ..between(&destination, &source, "") };
    fixture.link.bind(&binding).await.unwrap();
    let of = |format: &str| with_header(message(&source, "", format), "format", format);
    fixture.publish(of("pdf")).await.unwrap();
    assert!(is_unroutable(&fixture.publish(of("csv")).await));
    assert_eq!(bodies(&fixture.drain(&queue).await), ["pdf"]);
}

async fn alternate_applies_only_without_matching_binding(fixture: Arc<Fixture>) {
    let alternate = fixture.exchange(ExchangeType::Fanout).await;
    let rest = fixture.queue().await;
    fixture.bind(&rest, &alternate, "").await;
    let source = declare(&fixture, |spec| with_alternate(spec, &alternate)).await;
    let dead_end = fixture.exchange(ExchangeType::Topic).await;
    let caught = declare(&fixture, |spec| with_alternate(spec, &alternate)).await;
    fixture.link.bind(&between(&dead_end, &source, "lost")).await.unwrap();
    fixture.link.bind(&between(&caught, &source, "caught")).await.unwrap();

    assert!(!is_routed(&fixture, &source, "lost").await);
    assert!(is_routed(&fixture, &source, "caught").await);
    assert!(is_routed(&fixture, &source, "unmatched").await);
    assert_eq!(bodies(&fixture.drain(&rest).await), ["caught", "unmatched"]);
}

async fn deleting_the_destination_removes_the_binding(fixture: Arc<Fixture>) {
    let source = fixture.exchange(ExchangeType::Fanout).await;
    let destination = fixture.exchange(ExchangeType::Fanout).await;
    fixture.link.bind(&between(&destination, &source, "")).await.unwrap();
    fixture.link.delete_exchange(&destination).await.unwrap();
    fixture.link.declare_exchange(&exchange(&destination, ExchangeType::Fanout)).await.unwrap();
    fixture.bind(&fixture.queue().await, &destination, "").await;
    assert!(!is_routed(&fixture, &source, "key").await);
}

async fn auto_delete_cascades_to_the_source(fixture: Arc<Fixture>) {
    let auto_delete = |spec| ExchangeSpec { auto_delete: true, ..spec };
    let source = declare(&fixture, auto_delete).await;
    let destination = declare(&fixture, auto_delete).await;
    let queue = fixture.queue().await;
    fixture.link.bind(&between(&destination, &source, "#")).await.unwrap();
    fixture.bind(&queue, &destination, "#").await;
    fixture.link.delete_queue(&queue).await.unwrap();
    for exchange in [destination, source] {
        assert!(!fixture.link.exchange_exists(&exchange).await.unwrap());
    }
}

async fn exchange_binding_needs_existing_named_exchanges(fixture: Arc<Fixture>) {
    let exists = fixture.exchange(ExchangeType::Topic).await;
    let missing = fixture.exchange_name();
    for binding in [between(&exists, &missing, "#"), between(&missing, &exists, "#")] {
        let error = fixture.link.bind(&binding).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
        assert!(error.to_string().contains(&missing), "{error}");
    }
    for binding in [between(&exists, "", "#"), between("", &exists, "#")] {
        assert_eq!(kind(fixture.link.bind(&binding).await), ErrorKind::Refused);
    }
}
