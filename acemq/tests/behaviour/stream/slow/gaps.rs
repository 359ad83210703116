//! Messages that retention removes before a reader has had them.

use std::{sync::Arc, time::Duration};

use acemq::{
    Client,
    consume::{ConsumerState, OnFailure},
    health::HealthStatus,
    streams::{
        MemoryStreamCheckpoints, STREAM_FILTER_VALUE, StreamCheckpointStore as _, StreamConsumer,
        StreamConsumerBuilder, StreamGap, StreamOffset,
    },
    topology::Stream,
};
use testkit::eventually;
use tokio::sync::Semaphore;

use crate::{
    consumer::fixture::{SOON, next, recorder},
    on_every_rabbitmq,
    support::Broker,
};

/// A stream that keeps about 20 messages.
struct ShortLog {
    mq: Client,
    stream: String,
}

impl ShortLog {
    async fn new(broker: &Broker) -> Self {
        let log = Self { mq: broker.client().await, stream: broker.name("log") };
        let small = Stream::new(&*log.stream).max_length_bytes(20_000).segment_bytes(10_000);
        log.mq.declare_stream(&small).await.unwrap();
        log
    }

    fn reader(&self) -> StreamConsumerBuilder<String> {
        self.mq.stream_consumer(&*self.stream)
    }

    async fn write(&self, region: &str, count: usize) {
        let body = "x".repeat(1_000);
        for _ in 0..count {
            let send = self.mq.send_to_queue(&self.stream, &body);
            send.header(STREAM_FILTER_VALUE, region).await.unwrap();
        }
    }

    async fn oldest(&self) -> u64 {
        let (record, mut seen) = recorder();
        let new = self.reader().from(StreamOffset::First).start(record).await.unwrap();
        let oldest = next(&mut seen).await.stream_offset().unwrap();
        new.close().await.unwrap();
        oldest
    }

    /// Writes until retention has removed `offset`, which the broker does asynchronously.
    async fn write_until_gone(&self, offset: u64) {
        eventually("the offset is gone", SOON, async || {
            self.write("eu", 20).await;
            self.oldest().await > offset
        })
        .await;
    }
}

async fn halted_at_gap(consumer: &StreamConsumer) -> StreamGap {
    let is_halted = async || matches!(consumer.state(), ConsumerState::Halted { .. });
    eventually("the reader halts", SOON, is_halted).await;
    let reason = consumer.stopped_by().unwrap().to_string();
    assert!(reason.contains("retention") && reason.contains("OnFailure::skip"), "{reason}");
    consumer.gap().unwrap()
}

on_every_rabbitmq! {
    // promise: BX-9
    async fn reader_behind_retention_halts_and_keeps_checkpoint(broker: Broker) {
        let log = ShortLog::new(&broker).await;
        log.write_until_gone(3).await;
        let checkpoints = MemoryStreamCheckpoints::new();
        checkpoints.save(&log.stream, "late", 3).await.unwrap();
        let late = || log.reader().reader("late").checkpoint(checkpoints.clone());
        let (record, _seen) = recorder::<String>();
        let retrying = OnFailure::retry_in_place(3, Duration::from_secs(1));
        let starts = [
            late().start(record.clone()),
            late().on_failure(retrying).start(record.clone()),
            log.reader().from(StreamOffset::Offset(3)).start(record.clone()),
            late().filter("eu").start(record.clone()),
        ];
        for start in starts {
            let consumer = start.await.unwrap();
            assert_eq!(halted_at_gap(&consumer).await.expected, 3);
            assert_eq!(consumer.counters().handled, 0);
            assert_eq!(log.mq.health().await.status, HealthStatus::Degraded);
            consumer.close().await.unwrap();
            assert_eq!(checkpoints.load(&log.stream, "late").await.unwrap(), Some(3));
        }

        for (reader, expected) in [(log.reader().from(StreamOffset::Offset(1)), 1), (late(), 3)] {
            let (record, mut seen) = recorder::<String>();
            let skipping = reader.on_failure(OnFailure::skip()).start(record).await.unwrap();
            let first = next(&mut seen).await.stream_offset().unwrap();
            let gap = skipping.gap().unwrap();
            assert_eq!((gap.expected, gap.oldest), (expected, first));
        }
        log.mq.close().await.unwrap();
    }

    async fn reader_overtaken_by_retention_handles_what_precedes_gap(broker: Broker) {
        overtake(&broker, |reader| reader).await;
    }

    async fn filtered_reader_overtaken_by_retention_halts(broker: Broker) {
        overtake(&broker, |reader| reader.filter("eu")).await;
    }

    async fn filtered_reader_continues_after_retention_has_removed_its_last_match(broker: Broker) {
        let log = ShortLog::new(&broker).await;
        let (checkpoints, (record, mut seen)) = (MemoryStreamCheckpoints::new(), recorder::<String>());
        let start = async || {
            let reader = log.reader().from(StreamOffset::First).filter("us");
            reader.reader("us").checkpoint(checkpoints.clone()).start(record.clone()).await.unwrap()
        };
        let consumer = start().await;
        log.write("us", 1).await;
        next(&mut seen).await;
        // In steps, so that retention cannot overtake the reader.
        for round in 1..=12 {
            log.write("eu", 5).await;
            let has_passed = async || consumer.counters().filtered == 5 * round;
            eventually("the reader has passed them", SOON, has_passed).await;
        }
        eventually("its match is gone", SOON, async || log.oldest().await > 1).await;
        consumer.close().await.unwrap();

        let consumer = start().await;
        log.write("us", 1).await;
        next(&mut seen).await;
        assert_eq!(consumer.gap(), None);
        log.mq.close().await.unwrap();
    }
}

async fn overtake(
    broker: &Broker,
    change: fn(StreamConsumerBuilder<String>) -> StreamConsumerBuilder<String>,
) {
    let log = ShortLog::new(broker).await;
    log.write("eu", 1).await;
    let gate = Arc::new(Semaphore::new(0));
    let (record, mut seen) = recorder::<String>();
    let waits = Arc::clone(&gate);
    let handler = move |message| {
        let (recorded, gate) = (record(message), Arc::clone(&waits));
        async move {
            drop(gate.acquire().await?);
            recorded.await
        }
    };
    let slow = change(log.reader().from(StreamOffset::First).prefetch(5));
    let consumer = slow.start(handler).await.unwrap();
    next(&mut seen).await;
    log.write_until_gone(60).await;
    gate.add_permits(1);

    let gap = halted_at_gap(&consumer).await;
    assert_eq!(consumer.counters().handled, gap.expected);
    assert_eq!(consumer.last_handled_offset(), Some(gap.expected - 1));
    log.mq.close().await.unwrap();
}
