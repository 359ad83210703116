use std::sync::Arc;

use super::{bench::*, conformance};
use crate::{
    envelope::Headers,
    error::ErrorKind,
    transport::{BindTarget, BindingSpec, ExchangeKind, ExchangeSpec},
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

async fn is_routed(bench: &Bench, exchange: &str, key: &str) -> bool {
    !is_unroutable(&bench.publish(message(exchange, key, key)).await)
}

async fn declare(bench: &Bench, spec: impl FnOnce(ExchangeSpec) -> ExchangeSpec) -> String {
    let name = bench.exchange_name();
    bench.link.declare_exchange(&spec(exchange(&name, ExchangeKind::Topic))).await.unwrap();
    name
}

async fn destination_exchange_routes_by_original_key(bench: Arc<Bench>) {
    let source = bench.exchange(ExchangeKind::Topic).await;
    let destination = declare(&bench, |spec| ExchangeSpec { internal: true, ..spec }).await;
    let queue = bench.queue().await;
    bench.bind(&queue, &destination, "*.placed").await;
    let binding = between(&destination, &source, "order.*");
    bench.link.bind(&binding).await.unwrap();
    bench.link.bind(&binding).await.unwrap();

    assert!(is_routed(&bench, &source, "order.placed").await);
    assert!(!is_routed(&bench, &source, "order.paid").await, "the destination has no match");
    assert!(!is_routed(&bench, &source, "bid.placed").await, "the source has no match");
    let [delivery] = &bench.drain(&queue).await[..] else { panic!("expected one message") };
    assert_eq!((&*delivery.exchange, &*delivery.routing_key), (&*source, "order.placed"));

    bench.link.unbind(&binding).await.unwrap();
    bench.link.unbind(&binding).await.unwrap();
    assert!(!is_routed(&bench, &source, "order.placed").await);
}

async fn exchange_cycles_deliver_one_copy(bench: Arc<Bench>) {
    let queue = bench.queue().await;
    let mut ring = Vec::new();
    for _ in 0..3 {
        let exchange = bench.exchange(ExchangeKind::Fanout).await;
        bench.bind(&queue, &exchange, "").await;
        ring.push(exchange);
    }
    for (destination, source) in [(1, 0), (2, 1), (0, 2), (2, 0), (1, 1)] {
        bench.link.bind(&between(&ring[destination], &ring[source], "")).await.unwrap();
    }
    assert!(is_routed(&bench, &ring[0], "once").await);
    assert_eq!(bodies(&bench.drain(&queue).await), ["once"]);
}

async fn headers_select_the_destination(bench: Arc<Bench>) {
    let source = bench.exchange(ExchangeKind::Headers).await;
    let destination = bench.exchange(ExchangeKind::Fanout).await;
    let queue = bench.queue().await;
    bench.bind(&queue, &destination, "").await;
    let arguments = Headers::from([("format".to_owned(), "pdf".into())]);
    let binding = BindingSpec { arguments, ..between(&destination, &source, "") };
    bench.link.bind(&binding).await.unwrap();
    let of = |format: &str| with_header(message(&source, "", format), "format", format);
    bench.publish(of("pdf")).await.unwrap();
    assert!(is_unroutable(&bench.publish(of("csv")).await));
    assert_eq!(bodies(&bench.drain(&queue).await), ["pdf"]);
}

async fn alternate_applies_only_without_matching_binding(bench: Arc<Bench>) {
    let (alternate, rest) = (bench.exchange(ExchangeKind::Fanout).await, bench.queue().await);
    bench.bind(&rest, &alternate, "").await;
    let source = declare(&bench, |spec| with_alternate(spec, &alternate)).await;
    let dead_end = bench.exchange(ExchangeKind::Topic).await;
    let caught = declare(&bench, |spec| with_alternate(spec, &alternate)).await;
    bench.link.bind(&between(&dead_end, &source, "lost")).await.unwrap();
    bench.link.bind(&between(&caught, &source, "caught")).await.unwrap();

    assert!(!is_routed(&bench, &source, "lost").await);
    assert!(is_routed(&bench, &source, "caught").await);
    assert!(is_routed(&bench, &source, "unmatched").await);
    assert_eq!(bodies(&bench.drain(&rest).await), ["caught", "unmatched"]);
}

async fn deleting_the_destination_removes_the_binding(bench: Arc<Bench>) {
    let source = bench.exchange(ExchangeKind::Fanout).await;
    let destination = bench.exchange(ExchangeKind::Fanout).await;
    bench.link.bind(&between(&destination, &source, "")).await.unwrap();
    bench.link.delete_exchange(&destination).await.unwrap();
    bench.link.declare_exchange(&exchange(&destination, ExchangeKind::Fanout)).await.unwrap();
    bench.bind(&bench.queue().await, &destination, "").await;
    assert!(!is_routed(&bench, &source, "key").await);
}

async fn auto_delete_cascades_to_the_source(bench: Arc<Bench>) {
    let auto_delete = |spec| ExchangeSpec { auto_delete: true, ..spec };
    let source = declare(&bench, auto_delete).await;
    let destination = declare(&bench, auto_delete).await;
    let queue = bench.queue().await;
    bench.link.bind(&between(&destination, &source, "#")).await.unwrap();
    bench.bind(&queue, &destination, "#").await;
    bench.link.delete_queue(&queue).await.unwrap();
    for exchange in [destination, source] {
        assert!(!bench.link.exchange_exists(&exchange).await.unwrap());
    }
}

async fn exchange_binding_needs_existing_named_exchanges(bench: Arc<Bench>) {
    let (exists, missing) = (bench.exchange(ExchangeKind::Topic).await, bench.exchange_name());
    for binding in [between(&exists, &missing, "#"), between(&missing, &exists, "#")] {
        let error = bench.link.bind(&binding).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
        assert!(error.to_string().contains(&missing), "{error}");
    }
    for binding in [between(&exists, "", "#"), between("", &exists, "#")] {
        assert_eq!(kind(bench.link.bind(&binding).await), ErrorKind::Refused);
    }
}
