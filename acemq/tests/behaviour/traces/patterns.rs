//! Traces through requests, pipelines, the scheduler and streams.

use std::time::Duration;

use acemq::{
    HandlerError, Message, consume::OnFailure, pipeline::Pipeline, streams::StreamOffset,
    topology::Stream,
};
use opentelemetry::trace::SpanKind;
use testkit::traces::assert_chain;

use super::{
    ATTEMPT, assert_failed, assert_has, assert_succeeded, event, every_broker, id, links, memory,
    on, rabbitmqs,
};
use crate::consumer::fixture::{Fixture, recorder};

async fn invert(number: Message<u32>) -> Result<u32, HandlerError> {
    100_u32.checked_div(*number.payload()).ok_or_else(|| HandlerError::from("it is zero"))
}

// promise: TE-5
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn request_span_covers_publish_responder_and_reply() {
    on(every_broker(), async |_, Fixture { mq, queue }, traces| {
        let _responder = mq.consumer(queue).respond(invert).await.unwrap();
        let requester = mq.requester().await.unwrap();
        let requests = requester.to::<u32, u32>("", queue);
        requests.request(&4).await.unwrap();
        requests.request(&0).await.unwrap_err();

        let asked = traces.named::<2>(&format!("{queue} request")).await;
        let published = traces.named::<2>(&format!("{queue} publish")).await;
        let processed = traces.named::<2>(&format!("{queue} process")).await;
        let replied = traces.named::<2>("acemq-reply-* publish").await;
        for n in 0..2 {
            assert_chain(&[&asked[n], &published[n], &processed[n], &replied[n]]);
            assert_eq!(links(&asked[n]), [id(&replied[n])]);
            assert_eq!(asked[n].span_kind, SpanKind::Client);
            assert_has(&replied[n].attributes, &[("messaging.destination.anonymous", "true")]);
        }
        assert_succeeded(&asked[0], "answered");
        assert_failed(&asked[1], "failed", "Responder", "it is zero");
    })
    .await;
}

// promise: TE-3
#[tokio::test(start_paused = true)]
async fn unanswered_request_span_is_timed_out() {
    on(memory(), async |_, Fixture { mq, queue }, traces| {
        let requester = mq.requester().await.unwrap();
        requester.to::<u32, u32>("", queue).request(&4).await.unwrap_err();
        let [asked] = traces.named(&format!("{queue} request")).await;
        assert_failed(&asked, "timed_out", "Timeout", "no reply within");
    })
    .await;
}

// promise: TE-5
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn pipeline_step_spans_form_chain() {
    on(every_broker(), async |broker, Fixture { mq, .. }, traces| {
        let name = broker.pipeline(&["a", "b"]);
        let line =
            Pipeline::builder(mq, &*name).filter("a", async |_: Message<u32>| anyhow::Ok(true));
        let line = line.last("b", recorder().0).start().await.unwrap();
        line.send(&4).await.unwrap();

        let [entered, hop] = traces.named(&format!("{name} publish")).await;
        let [a] = traces.named(&format!("{name}.a process")).await;
        let [b] = traces.named(&format!("{name}.b process")).await;
        assert_chain(&[&entered, &a, &hop, &b]);
        let finished = [("pipeline", &*name), ("step", "b"), ("outcome", "completed")];
        assert_has(event(&b, "pipeline.run_finished"), &finished);
    })
    .await;
}

// On a shared broker any test's scheduler may move the message.
// promise: TE-13
#[tokio::test(start_paused = true)]
async fn scheduled_message_begins_trace_linked_to_scheduling_one() {
    on(memory(), async |_, Fixture { mq, queue }, traces| {
        let _consumer = mq.consumer::<u32>(queue).start(recorder().0).await.unwrap();
        let scheduler = mq.scheduler().await.unwrap();
        scheduler.after(Duration::from_secs(12), "", queue, &4).await.unwrap();

        let [publish] = traces.named(&format!("{queue} publish")).await;
        let [process] = traces.named(&format!("{queue} process")).await;
        let mut hops = traces.ended();
        hops.retain(|span| span.name == "acemq.schedule.due process");
        assert!(hops.len() > 1, "{hops:?}");
        for later in hops.iter().chain([&process]) {
            assert_ne!(later.span_context.trace_id(), publish.span_context.trace_id());
            assert_eq!(links(later), [id(&publish)]);
        }
    })
    .await;
}

// promise: TE-5
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn stream_consumer_continues_each_message_trace() {
    on(rabbitmqs(), async |broker, Fixture { mq, .. }, traces| {
        let log = broker.name("log");
        mq.declare_stream(&Stream::new(&*log).max_length_bytes(100_000_000)).await.unwrap();
        mq.publisher::<u32>("", &*log).send_all(&[4, 0]).await.unwrap();
        let twice = OnFailure::retry_in_place(2, Duration::from_millis(1)).then_skip();
        let reader = mq.stream_consumer(&*log).from(StreamOffset::First).on_failure(twice);
        let _reader = reader.start(async |number| invert(number).await.map(drop)).await.unwrap();

        let [first, second] = traces.named(&format!("{log} publish")).await;
        let [handled, retried, skipped] = traces.named(&format!("{log} process")).await;
        assert_chain(&[&first, &handled]);
        assert_chain(&[&second, &retried]);
        assert_chain(&[&second, &skipped]);
        assert_succeeded(&handled, "acked");
        assert_failed(&skipped, "failed", "failed", "it is zero");
        assert_has(&skipped.attributes, &[("messaging.acemq.stream_offset", "1")]);
        assert_has(event(&retried, "message.retried"), &[(ATTEMPT, "1")]);
    })
    .await;
}
