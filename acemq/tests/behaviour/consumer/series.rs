//! Metric cardinality is bounded, and a broken recorder loses no message.

use std::collections::BTreeMap;

use acemq::Queue;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};

use super::fixture::{Fixture, recorder, settled};
use crate::support::Broker;

/// The series of a counter, by the values of their labels.
fn counted(metrics: &DebuggingRecorder, name: &str) -> BTreeMap<String, u64> {
    let all = metrics.snapshotter().snapshot().into_vec().into_iter();
    all.filter_map(|(key, _, _, value)| {
        let DebugValue::Counter(count) = value else { return None };
        let labels: Vec<_> = key.key().labels().map(|label| label.value()).collect();
        (key.key().name() == name).then(|| (labels.join(" "), count))
    })
    .collect()
}

// promise: TE-8
#[tokio::test]
async fn message_type_label_is_capped_at_100_per_queue() {
    let metrics = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&metrics);
    let Fixture { mq, queue } = Fixture::new(&Broker::memory()).await;
    for types in [0..120, 90..210] {
        let consumer = mq.consumer::<u32>(&*queue).start(recorder().0).await.unwrap();
        for n in types {
            mq.send_to_queue(&queue, &1).message_type(format!("t{n}")).await.unwrap();
        }
        settled(&consumer, 120).await;
        consumer.close().await.unwrap();
    }
    let series = counted(&metrics, "acemq.consume.total");
    let of = |message_type| series[&format!("{queue} {message_type} memory acked")];
    assert_eq!((series.len(), of("t0"), of("t99"), of("other")), (101, 1, 2, 130));
}

// promise: TE-8
#[tokio::test]
async fn unnamed_queues_share_one_series() {
    let metrics = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&metrics);
    let broker = Broker::memory();
    let mq = acemq::connect(&*broker.url).client_name("shop").await.unwrap();
    for _ in 0..3 {
        let queue = mq.declare_queue(&Queue::new("").exclusive()).await.unwrap().name;
        let consumer =
            mq.consumer::<u32>(&*queue).declare(false).start(recorder().0).await.unwrap();
        mq.send_to_queue(&queue, &1).await.unwrap();
        settled(&consumer, 1).await;
    }
    let expected = [("shop.* shop.* memory acked".to_owned(), 3)];
    assert_eq!(counted(&metrics, "acemq.consume.total"), expected.into());
}

// promise: TE-8
#[tokio::test]
async fn reply_queues_and_long_types_are_not_labels() {
    let metrics = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&metrics);
    let mq = Broker::memory().client().await;
    let prefixes = ["acemq-reply-", "acemq.reply.", "amq.gen-", "amq.rabbitmq.reply-to."];
    for prefix in prefixes.repeat(2) {
        let address = format!("{prefix}{}", uuid::Uuid::new_v4());
        let reply = mq.send_to_queue(&address, &1).allow_unroutable();
        reply.message_type("t".repeat(256)).await.unwrap();
    }
    let expected = prefixes.map(|prefix| (format!(" {prefix}* other memory confirmed"), 2));
    assert_eq!(counted(&metrics, "acemq.publish.total"), expected.into());
}

struct Panics;

impl Recorder for Panics {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        panic!("on purpose")
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        panic!("on purpose")
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        panic!("on purpose")
    }
}

// promise: TE-9
#[tokio::test]
async fn panicking_recorder_does_not_stop_send_or_consume() {
    let _recording = metrics::set_default_local_recorder(&Panics);
    let fixture = Fixture::new(&Broker::memory()).await;
    let consumer =
        fixture.mq.consumer::<String>(&*fixture.queue).start(recorder().0).await.unwrap();
    fixture.send("o-1").await;
    settled(&consumer, 1).await;
}
