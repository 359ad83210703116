//! Lost connections and deleted streams.

use std::{
    assert_matches,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    HandlerError, Message,
    consume::ConsumerState,
    streams::{
        MemoryStreamCheckpoints, StreamCheckpointStore, StreamConsumer, StreamOffset, StreamStop,
    },
};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, eventually};
use tokio::sync::Semaphore;

use super::{Far, Log, handled_up_to, quiet, same, take};
use crate::{
    consumer::fixture::{SOON, recorder},
    on_every_rabbitmq,
    support::Broker,
};

/// Uses its own client, because RabbitMQ drops a connection that subscribes during the deletion.
async fn delete_under_readers(broker: &Broker, log: &Log) {
    let operator = broker.client().await;
    operator.delete_queue(&log.stream).await.unwrap();
    operator.close().await.unwrap();
}

async fn receiving(consumer: &StreamConsumer) {
    let mut states = consumer.states();
    let receiving = states.wait_for(|state| *state == ConsumerState::Receiving);
    tokio::time::timeout(SOON, receiving).await.unwrap().unwrap();
}

on_every_rabbitmq! {
    // promise: BX-9
    async fn reader_resumes_at_offset_after_reconnect(broker: Broker) {
        let mut far = Far::new(&broker).await;
        far.log.write(0..1_000).await;
        let gate = Arc::new(Semaphore::new(500));
        let seen = Arc::new(Mutex::new(Vec::new()));
        let handler = {
            let (gate, seen) = (Arc::clone(&gate), Arc::clone(&seen));
            move |message: Message<u64>| {
                let (gate, seen) = (Arc::clone(&gate), Arc::clone(&seen));
                async move {
                    seen.lock().unwrap().push((message.stream_offset().unwrap(), *message.payload()));
                    gate.acquire().await?.forget();
                    Ok(())
                }
            }
        };
        let reader = far.reader().from(StreamOffset::First);
        let consumer = reader.start(handler).await.unwrap();
        handled_up_to(&consumer, 499).await;
        eventually("the next has begun", SOON, async || consumer.counters().in_flight == 1).await;

        far.cut(&consumer).await;
        far.proxy.restore().await;
        receiving(&consumer).await;
        gate.add_permits(10_000);
        handled_up_to(&consumer, 999).await;
        // Each once and in order, including the one that was in flight at the cut.
        assert_eq!(*seen.lock().unwrap(), same(0..1_000));
        assert_eq!((consumer.counters().handled, consumer.gap()), (1_000, None));
        far.mq.close().await.unwrap();
        far.log.mq.close().await.unwrap();
    }

    // promise: BX-9
    async fn idle_next_reader_misses_nothing_on_reconnect(
        broker: Broker
    ) {
        let mut far = Far::new(&broker).await;
        far.log.write(0..3).await;
        for (n, from) in (1_u64..).zip([StreamOffset::Next, StreamOffset::Last]) {
            let old = 3 * n;
            let (record, mut seen) = recorder();
            let consumer = far.reader().from(from).start(record).await.unwrap();
            if from == StreamOffset::Last {
                // The last chunk, and nothing of it twice.
                handled_up_to(&consumer, old - 1).await;
            }
            far.cut(&consumer).await;
            far.log.write(old..old + 3).await;
            far.proxy.restore().await;
            receiving(&consumer).await;
            handled_up_to(&consumer, old + 2).await;
            quiet_from(&mut seen, old..old + 3).await;
            consumer.close().await.unwrap();
        }
        far.mq.close().await.unwrap();
        far.log.mq.close().await.unwrap();
    }

    async fn running_handlers_survive_reconnect_without_rerun(
        broker: Broker
    ) {
        let mut far = Far::new(&broker).await;
        far.log.write(0..50).await;
        let gate = Arc::new(Semaphore::new(0));
        let seen = Arc::new(Mutex::new(Vec::new()));
        let handler = {
            let (gate, seen) = (Arc::clone(&gate), Arc::clone(&seen));
            move |message: Message<u64>| {
                let (gate, seen) = (Arc::clone(&gate), Arc::clone(&seen));
                async move {
                    seen.lock().unwrap().push(*message.payload());
                    if [0, 20].contains(message.payload()) {
                        gate.acquire().await?.forget();
                    }
                    Ok(())
                }
            }
        };
        let reader = far.reader().from(StreamOffset::First).prefetch(50).concurrency(3);
        let consumer = reader.start(handler).await.unwrap();
        // The others finish out of order, beyond the two that are held.
        eventually("all but two", SOON, async || consumer.counters().handled == 48).await;
        assert_eq!(consumer.last_handled_offset(), None);

        far.cut(&consumer).await;
        far.proxy.restore().await;
        receiving(&consumer).await;
        far.log.write(50..52).await;
        eventually("what came since", SOON, async || consumer.counters().handled == 50).await;
        gate.add_permits(2);
        handled_up_to(&consumer, 51).await;
        let mut seen = seen.lock().unwrap().clone();
        seen.sort_unstable();
        assert_eq!(seen, (0..52).collect::<Vec<_>>());
        far.mq.close().await.unwrap();
        far.log.mq.close().await.unwrap();
    }

    // promise: BX-9
    async fn recreated_stream_is_read_from_start(
        broker: Broker
    ) {
        let log = Log::new(&broker).await;
        log.write(0..5).await;
        let (record, mut seen) = recorder();
        let consumer = log.reader().from(StreamOffset::Offset(3)).start(record).await.unwrap();
        let (waits, mut unseen) = recorder();
        let waiting = log.reader().start(waits).await.unwrap();
        assert_eq!(take(&mut seen, 2).await, same(3..5));
        delete_under_readers(&broker, &log).await;
        for consumer in [&consumer, &waiting] {
            let mut states = consumer.states();
            let lost = states
                .wait_for(|state| matches!(state, ConsumerState::Recovering { attempt: 2.., .. }));
            tokio::time::timeout(SOON, lost).await.unwrap().unwrap();
        }
        log.declare().await;
        log.write(0..2).await;
        assert_eq!(take(&mut seen, 2).await, same(0..2));
        assert_eq!(take(&mut unseen, 2).await, same(0..2));
        handled_up_to(&consumer, 1).await;
        log.mq.close().await.unwrap();
    }

    async fn checkpointed_reader_stops_on_deleted_stream(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..5).await;
        let checkpoints = MemoryStreamCheckpoints::new();
        let reader = || {
            let reader = log.reader().from(StreamOffset::First).reader("billing");
            reader.checkpoint(checkpoints.clone()).checkpoint_every(5, SOON)
        };
        let (record, _seen) = recorder();
        let consumer = reader().start(record).await.unwrap();
        eventually("it is saved", SOON, async || {
            checkpoints.load(&log.stream, "billing").await.unwrap() == Some(5)
        })
        .await;
        delete_under_readers(&broker, &log).await;
        eventually("it stops", SOON, async || consumer.stopped_by().is_some()).await;
        let stop = consumer.stopped_by().unwrap();
        assert_matches!(stop, StreamStop::MadeAnew { last_handled: Some(4), .. });
        // The forgotten checkpoint is not saved again.
        assert!(checkpoints.forget(&log.stream, "billing").await.unwrap());
        consumer.close().await.unwrap();
        assert_eq!(checkpoints.load(&log.stream, "billing").await.unwrap(), None);

        log.declare().await;
        log.write(0..2).await;
        let (record, mut seen) = recorder();
        let consumer = reader().start(record).await.unwrap();
        assert_eq!(take(&mut seen, 2).await, same(0..2));
        consumer.close().await.unwrap();
        log.mq.close().await.unwrap();
    }

    async fn stream_recreated_during_outage_is_detected(broker: Broker) {
        let mut far = Far::new(&broker).await;
        far.log.write(0..5).await;
        // One new stream grows beyond the reader's offset, and one does not.
        for (count, resumes) in [(9, true), (2, false)] {
            let (record, mut seen) = recorder();
            let consumer = far.reader().from(StreamOffset::Offset(2)).start(record).await.unwrap();
            assert_eq!(take(&mut seen, 3).await, same(2..5));
            handled_up_to(&consumer, 4).await;
            // This reader has received nothing, but has a position.
            let (waits, mut unseen) = recorder();
            let waiting = far.reader().start(waits).await.unwrap();
            far.cut(&consumer).await;
            far.log.mq.delete_queue(&far.log.stream).await.unwrap();
            far.log.declare().await;
            far.log.write(0..count).await;
            far.proxy.restore().await;
            // Detected by a different or missing message at its offset.
            assert_eq!(take(&mut seen, count).await, same(0..count), "{resumes}");
            assert_eq!(take(&mut unseen, count).await, same(0..count), "{resumes}");
            consumer.close().await.unwrap();
            waiting.close().await.unwrap();
            far.log.mq.delete_queue(&far.log.stream).await.unwrap();
            far.log.declare().await;
            far.log.write(0..5).await;
        }
        far.mq.close().await.unwrap();
        far.log.mq.close().await.unwrap();
    }

    async fn recreation_stops_reader_during_first_message(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..2).await;
        let checkpoints = MemoryStreamCheckpoints::new();
        let gate = Arc::new(Semaphore::new(0));
        let held = Arc::clone(&gate);
        let handler = move |_: Message<u64>| {
            let held = Arc::clone(&held);
            async move {
                held.acquire().await?.forget();
                Ok(())
            }
        };
        let reader = log.reader().from(StreamOffset::First).reader("billing");
        let consumer = reader.checkpoint(checkpoints.clone()).start(handler).await.unwrap();
        eventually("it is in hand", SOON, async || consumer.counters().in_flight == 1).await;
        delete_under_readers(&broker, &log).await;
        eventually("it stops", SOON, async || consumer.stopped_by().is_some()).await;
        let stop = consumer.stopped_by().unwrap();
        assert_matches!(stop, StreamStop::MadeAnew { last_handled: None, .. });
        gate.add_permits(1);
        consumer.close().await.unwrap();
        assert_eq!(checkpoints.load(&log.stream, "billing").await.unwrap(), None);
        log.mq.close().await.unwrap();
    }
}

/// Asserts that the newest messages arrived once each. A few older ones may come first.
async fn quiet_from(
    seen: &mut tokio::sync::mpsc::UnboundedReceiver<Message<u64>>,
    newest: std::ops::Range<u64>,
) {
    let mut offsets = Vec::new();
    while let Ok(message) = seen.try_recv() {
        offsets.push(message.stream_offset().unwrap());
    }
    quiet(seen).await;
    assert!(offsets.is_sorted_by(|one, next| one + 1 == *next), "{offsets:?}");
    assert!(newest.clone().all(|offset| offsets.contains(&offset)), "{offsets:?}");
}

async fn survives_a_restart(version: BrokerVersion) {
    let options = BrokerOptions { version, ..BrokerOptions::default() };
    let mut server = OwnBroker::start_with(options).await;
    let broker = Broker::rabbitmq(server.url());
    let log = Log::new(&broker).await;
    log.write(0..3).await;
    let (record, mut seen) = recorder();
    let reading = log.reader().from(StreamOffset::First).start(record).await.unwrap();
    assert_eq!(take(&mut seen, 3).await, same(0..3));
    handled_up_to(&reading, 2).await;
    let (waits, mut unseen) = recorder();
    let waiting = log.reader().start(waits).await.unwrap();

    server.restart().await;
    eventually("it is published again", Duration::from_secs(90), async || {
        let log = log.mq.publisher::<u64>("", &*log.stream);
        log.send(&3).await.is_ok()
    })
    .await;
    let next = tokio::time::timeout(Duration::from_secs(90), seen.recv()).await.unwrap().unwrap();
    assert_eq!((next.stream_offset(), *next.payload()), (Some(3), 3));
    // The reader that had received nothing resumes at its start position, not at the beginning.
    let next = tokio::time::timeout(Duration::from_secs(90), unseen.recv()).await.unwrap().unwrap();
    assert_eq!((next.stream_offset(), *next.payload()), (Some(3), 3));
    for consumer in [&reading, &waiting] {
        assert_eq!((consumer.gap(), consumer.stopped_by()), (None, None));
    }
    log.mq.close().await.unwrap();
}

/// Single-threaded, so that the log is captured.
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn old_stream_handlers_do_not_affect_recreated_stream() {
    for url in [testkit::amqp_url(), testkit::amqp4_url()] {
        let broker = Broker::rabbitmq(url);
        broker.run(make_the_stream_anew_under_a_handler).await;
    }
}

async fn make_the_stream_anew_under_a_handler(broker: Broker) {
    let mut far = Far::new(&broker).await;
    far.log.write(0..3).await;
    let gate = Arc::new(Semaphore::new(0));
    let (record, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let held = Arc::clone(&gate);
    let runs = Arc::new(std::sync::atomic::AtomicU64::new(0));
    let handler = move |message: Message<u64>| {
        let (held, record) = (Arc::clone(&held), record.clone());
        let first = runs.fetch_add(1, std::sync::atomic::Ordering::SeqCst) == 0;
        async move {
            if first {
                held.acquire().await?.forget();
                return Err(HandlerError::from(acemq::fatal("of the old stream")));
            }
            let _ = record.send(message);
            Ok(())
        }
    };
    let consumer = far.reader().from(StreamOffset::First).start(handler).await.unwrap();
    eventually("it is in hand", SOON, async || consumer.counters().in_flight == 1).await;
    // Nothing is finished yet, so the running message reveals that the stream was recreated.
    far.cut(&consumer).await;
    far.log.mq.delete_queue(&far.log.stream).await.unwrap();
    far.log.declare().await;
    far.log.write(0..3).await;
    let (said, _guard) = testkit::logs::of_this_thread();
    far.proxy.restore().await;
    // The state changes too quickly to be observed.
    eventually("it has found out", SOON, async || !said.lines_with(&["was recreated"]).is_empty())
        .await;
    receiving(&consumer).await;
    gate.add_permits(1);
    assert_eq!(take(&mut seen, 3).await, same(0..3));
    handled_up_to(&consumer, 2).await;
    assert_eq!((consumer.stopped_by(), consumer.counters().skipped), (None, 0));
    far.mq.close().await.unwrap();
    far.log.mq.close().await.unwrap();
}

mod soak {
    use super::*;

    // promise: BX-9
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs RabbitMQ"]
    async fn rabbitmq_3_restart_keeps_reader_offsets() {
        survives_a_restart(BrokerVersion::V3).await;
    }

    // promise: BX-9
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs RabbitMQ"]
    async fn rabbitmq_4_restart_keeps_reader_offsets() {
        survives_a_restart(BrokerVersion::V4).await;
    }
}
