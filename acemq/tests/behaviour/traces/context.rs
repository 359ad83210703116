//! The `traceparent` and `tracestate` headers, from any publisher.

use acemq::{HeaderValue, Headers, Message};
use opentelemetry::trace::SpanId;
use opentelemetry_sdk::trace::SpanData;
use testkit::traces::{Traces, assert_chain, traceparent};
use tracing::{Instrument as _, info_span};

use super::{links, memory, on};
use crate::{
    consumer::fixture::{Fixture, settled},
    support::Broker,
};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";

fn sampled() -> String {
    format!("00-{TRACE}-{PARENT}-01")
}

fn last_headers(broker: &Broker) -> Headers {
    broker.memory.as_ref().unwrap().published().last().unwrap().headers().clone()
}

/// Handles a message with these headers. Returns the spans, and the headers that the handler sent.
async fn handle(parent: impl Into<HeaderValue>, state: &str) -> (Vec<SpanData>, Headers) {
    let broker = Broker::memory();
    let Fixture { mq, queue } = Fixture::new(&broker).await;
    let foreign = mq.send_to_queue(&queue, &1).header("traceparent", parent);
    foreign.header("tracestate", state).await.unwrap();
    let traces = Traces::of_this_thread();
    let onward = mq.publisher::<u32>("", "onward").allow_unroutable();
    let handler = move |_: Message<u32>| {
        let onward = onward.clone();
        async move { Ok(onward.send(&2).await.map(drop)?) }
    };
    let consumer = mq.consumer(queue).start(handler).await.unwrap();
    settled(&consumer, 1).await;
    mq.close().await.unwrap();
    (traces.ended(), last_headers(&broker))
}

// promise: TE-6
#[tokio::test(start_paused = true)]
async fn foreign_traceparent_and_tracestate_are_continued() {
    for parent in [
        sampled().into(),
        HeaderValue::Bytes(sampled().into_bytes().into()),
        format!(" 00-{TRACE}-{PARENT}-09 ").into(),
        format!("01-{TRACE}-{PARENT}-01-later").into(),
    ] {
        let (spans, sent) = handle(parent, "a=1, b=2").await;
        assert_eq!(spans[0].span_context.trace_id().to_string(), TRACE);
        assert_eq!(spans[0].parent_span_id.to_string(), PARENT);
        assert_eq!(sent["traceparent"], traceparent(&spans[1]).into());
        assert_eq!(sent["tracestate"], "a=1,b=2".into());
    }
}

// promise: TE-6
#[tokio::test(start_paused = true)]
async fn unsampled_trace_is_propagated_not_exported() {
    let (spans, sent) = handle(format!("00-{TRACE}-{PARENT}-00"), "").await;
    assert_eq!(spans, []);
    let sent = sent["traceparent"].as_str().unwrap();
    assert!(sent.contains(TRACE) && sent.ends_with("-00"), "{sent}");
}

// promise: TE-6
#[tokio::test(start_paused = true)]
async fn malformed_traceparent_starts_new_trace() {
    let texts = [
        String::new(),
        "-".repeat(50_000),
        sampled().to_uppercase(),
        sampled() + "-more",
        sampled().replace("4b", "ä"),
        sampled().replace("4b", "+b"),
        sampled().replace("4b", ""),
        sampled().replace(TRACE, &"0".repeat(32)),
        sampled().replace(PARENT, &"0".repeat(16)),
        format!("ff-{TRACE}-{PARENT}-01"),
        format!("00-{TRACE}-{PARENT}"),
    ];
    let others = [HeaderValue::Null, 7.into(), HeaderValue::Bytes(vec![0xff; 55].into())];
    for parent in texts.map(HeaderValue::from).into_iter().chain(others) {
        let (spans, sent) = handle(parent.clone(), "a=1").await;
        assert_eq!(spans[0].parent_span_id, SpanId::INVALID, "{parent:?}");
        assert_eq!(sent["traceparent"], traceparent(&spans[1]).into());
        assert_eq!(sent.get("tracestate"), None);
    }
}

// promise: TE-6
#[tokio::test(start_paused = true)]
async fn tracestate_is_dropped_if_malformed_and_cut_if_long() {
    let value = "v".repeat(200);
    let fitting = format!("a={value},b={value}");
    for (state, kept) in [
        ("no pair", None),
        ("a=\0", None),
        (&"ä".repeat(600), None),
        (&format!("{fitting},c={value}"), Some(&*fitting)),
    ] {
        let (spans, sent) = handle(sampled(), state).await;
        assert_eq!(spans[0].parent_span_id.to_string(), PARENT);
        assert_eq!(sent.get("tracestate").and_then(HeaderValue::as_str), kept);
    }
}

#[tokio::test]
async fn traceparent_header_is_parent_unless_span_is_active() {
    on(memory(), async |broker, Fixture { mq, queue }, traces| {
        let send = || mq.send_to_queue(queue, &1).header("traceparent", sampled());
        send().await.unwrap();
        let with_state = send().header("tracestate", "a=1").into_future();
        with_state.instrument(info_span!("caller")).await.unwrap();

        let [caller] = traces.named("caller").await;
        let [alone, within] = traces.named(&format!("{queue} publish")).await;
        assert_eq!(alone.parent_span_id.to_string(), PARENT);
        assert_chain(&[&caller, &within]);
        assert_eq!(links(&within), [PARENT]);
        assert_eq!(last_headers(broker).get("tracestate"), None);
    })
    .await;
}

#[tokio::test]
async fn context_propagates_when_acemq_spans_are_filtered() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let traces = Traces::filtered("info,acemq=warn");
    fixture.send("o-1").instrument(info_span!("caller")).await;
    let [caller] = traces.ended().try_into().unwrap();
    assert_eq!(last_headers(&broker)["traceparent"], traceparent(&caller).into());
}

// promise: TE-7
#[tokio::test]
async fn without_otel_layer_no_context_is_written() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    fixture.send("o-1").instrument(info_span!("caller")).await;
    assert_eq!(last_headers(&broker).get("traceparent"), None);
    fixture.mq.send_to_queue(&fixture.queue, "o-2").header("traceparent", "mine").await.unwrap();
    assert_eq!(last_headers(&broker)["traceparent"], "mine".into());
    assert_eq!(log.lines_with(&["publish{", r#"outcome="confirmed""#, "close"]).len(), 2);
    assert!(log.lines_with(&["otel."]).is_empty());
}
