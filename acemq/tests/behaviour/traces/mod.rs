//! OpenTelemetry traces. Each test is single-threaded and has its own subscriber.

mod context;
mod failing;
mod missing_layer;
mod patterns;
mod sending;

use opentelemetry::{KeyValue, trace::Status};
use opentelemetry_sdk::trace::SpanData;
use testkit::traces::{Traces, attribute};

use crate::{consumer::fixture::Fixture, support::Broker};

const OUTCOME: &str = "messaging.acemq.outcome";
const ATTEMPT: &str = "messaging.acemq.attempt";

fn rabbitmqs() -> impl Iterator<Item = Broker> {
    [testkit::amqp_url(), testkit::amqp4_url()].into_iter().map(Broker::rabbitmq)
}

fn every_broker() -> impl Iterator<Item = Broker> {
    memory().chain(rabbitmqs())
}

fn memory() -> impl Iterator<Item = Broker> {
    std::iter::once(Broker::memory())
}

/// Runs a test's body on each of these brokers, with its spans exported.
async fn on(brokers: impl Iterator<Item = Broker>, body: impl AsyncFn(&Broker, &Fixture, &Traces)) {
    for broker in brokers {
        let traces = Traces::of_this_thread();
        let test = async |broker| {
            let fixture = Fixture::new(&broker).await;
            body(&broker, &fixture, &traces).await;
            fixture.mq.close().await.unwrap();
        };
        broker.run(test).await;
    }
}

#[track_caller]
fn assert_has(attributes: &[KeyValue], expected: &[(&str, &str)]) {
    for (key, value) in expected {
        assert_eq!(attribute(attributes, key).as_deref(), Some(*value), "{key} in {attributes:?}");
    }
}

#[track_caller]
fn assert_succeeded(span: &SpanData, outcome: &str) {
    assert_has(&span.attributes, &[(OUTCOME, outcome)]);
    assert_eq!((&span.status, attribute(&span.attributes, "error.type")), (&Status::Unset, None));
}

#[track_caller]
fn assert_failed(span: &SpanData, outcome: &str, error_type: &str, says: &str) {
    assert_has(&span.attributes, &[(OUTCOME, outcome), ("error.type", error_type)]);
    let Status::Error { description } = &span.status else { panic!("no error: {span:?}") };
    assert!(description.contains(says), "{description}");
}

/// The attributes of a span's only event of that name.
#[track_caller]
fn event<'a>(span: &'a SpanData, name: &str) -> &'a [KeyValue] {
    let found: Vec<_> = span.events.iter().filter(|event| event.name == name).collect();
    assert_eq!(found.len(), 1, "{name} in {:?}", span.events);
    &found[0].attributes
}

/// The ids of the spans that it is linked to.
fn links(span: &SpanData) -> Vec<String> {
    span.links.iter().map(|link| link.span_context.span_id().to_string()).collect()
}

fn id(span: &SpanData) -> String {
    span.span_context.span_id().to_string()
}
