//! A failed stream message is not republished, and later messages are not lost.

use std::{
    assert_matches,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acemq::{
    HandlerError, Message,
    consume::{ConsumeContext, ConsumeInterceptor, ConsumerState, OnFailure, Settlement},
    health::HealthStatus,
    streams::{StreamConsumer, StreamOffset, StreamStop},
};
use testkit::eventually;

use super::{Log, handled_up_to, same, take};
use crate::{
    consumer::fixture::{SOON, recorder},
    on_every_rabbitmq,
};

const MOMENT: Duration = Duration::from_millis(10);

/// The numbers and attempts that a handler has seen.
type Seen = Arc<Mutex<Vec<(u64, u32)>>>;

/// A handler that fails at one number, in that way.
fn failing_at(
    number: u64,
    fail: fn() -> HandlerError,
) -> (
    impl Fn(Message<u64>) -> std::future::Ready<Result<(), HandlerError>> + Send + Sync + 'static,
    Seen,
) {
    let seen = Seen::default();
    let record = Arc::clone(&seen);
    let handler = move |message: Message<u64>| {
        record.lock().unwrap().push((*message.payload(), message.attempt()));
        let fails = *message.payload() == number;
        std::future::ready(if fails { Err(fail()) } else { Ok(()) })
    };
    (handler, seen)
}

fn not_now() -> HandlerError {
    HandlerError::from("not now")
}

async fn stopped(consumer: &StreamConsumer) -> StreamStop {
    let halted = |state: &ConsumerState| matches!(state, ConsumerState::Halted { .. });
    tokio::time::timeout(SOON, consumer.states().wait_for(halted)).await.unwrap().unwrap();
    consumer.stopped_by().unwrap()
}

/// Records settlements.
#[derive(Clone, Default)]
struct Watcher(Arc<Mutex<Vec<String>>>);

impl ConsumeInterceptor for Watcher {
    fn after_handle(&self, message: &ConsumeContext, settlement: Settlement) {
        let body = String::from_utf8_lossy(&message.body).into_owned();
        self.0.lock().unwrap().push(format!("{body} {settlement:?}"));
    }

    fn on_error(&self, _: &ConsumeContext, error: &str) {
        self.0.lock().unwrap().push(error.to_owned());
    }
}

on_every_rabbitmq! {
    async fn stream_interceptors_see_messages_and_outcomes(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..3).await;
        let watcher = Watcher::default();
        let mq = acemq::connect(&*broker.url).intercept_consume(watcher.clone()).await.unwrap();
        let (handler, _) = failing_at(1, not_now);
        let reader = mq.stream_consumer::<u64>(&*log.stream).from(StreamOffset::First);
        let consumer = reader.on_failure(OnFailure::skip()).start(handler).await.unwrap();
        handled_up_to(&consumer, 2).await;
        mq.close().await.unwrap();
        let seen = watcher.0.lock().unwrap().clone();
        assert_eq!(seen, ["0 Acknowledged", "not now", "1 Acknowledged", "2 Acknowledged"]);
        log.mq.close().await.unwrap();
    }

    async fn failure_stops_stream_consumer_with_reason(
        broker: Broker
    ) {
        let log = Log::new(&broker).await;
        log.write(0..10).await;
        let (handler, seen) = failing_at(3, not_now);
        let consumer = log.reader().from(StreamOffset::First).start(handler).await.unwrap();
        let stop = stopped(&consumer).await;
        let StreamStop::Failed { offset, attempts, reason, message_id, .. } = &stop else {
            panic!("{stop:?}")
        };
        assert_eq!((*offset, *attempts, &**reason), (3, 1, "not now"));
        assert!(!message_id.is_empty());
        assert_eq!(consumer.last_handled_offset(), Some(2));
        assert_eq!((consumer.counters().handled, consumer.counters().skipped), (3, 0));
        assert_eq!(seen.lock().unwrap().len(), 4, "begun behind a failure");
        let state = consumer.state();
        let ConsumerState::Halted { message_id: id, attempts: 1, reason } = &state else {
            panic!("{state:?}")
        };
        assert_eq!(id, message_id);
        assert!(reason.contains("offset 3"), "{reason}");
        let health = log.mq.health().await;
        assert_eq!(health.status, HealthStatus::Degraded, "{health}");
        assert!(health.to_string().ends_with("the message at offset 3 failed: not now"), "{health}");
        assert!(log.mq.is_ready() && log.mq.is_live());
        consumer.close().await.unwrap();
        assert_eq!(consumer.state(), ConsumerState::Closed);
        assert_eq!(consumer.stopped_by(), Some(stop));

        // A consumer that starts at that offset receives the message first.
        let (record, mut seen) = recorder();
        let consumer = log.reader().from(StreamOffset::Offset(3)).start(record).await.unwrap();
        assert_eq!(take(&mut seen, 7).await, same(3..10));
        consumer.close().await.unwrap();
        assert_eq!(log.everything(10).await, same(0..10), "a copy was appended");
        log.mq.close().await.unwrap();
    }

    async fn snoozed_message_keeps_its_place_and_its_attempt(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..2).await;
        let seen = Seen::default();
        let record = Arc::clone(&seen);
        let handler = move |message: Message<u64>| {
            let mut seen = record.lock().unwrap();
            seen.push((*message.payload(), message.attempt()));
            std::future::ready(if seen.len() < 3 { Err(acemq::snooze(MOMENT).into()) } else { Ok(()) })
        };
        let consumer = log.reader().from(StreamOffset::First).start(handler).await.unwrap();
        handled_up_to(&consumer, 1).await;
        assert_eq!(*seen.lock().unwrap(), [(0, 1), (0, 1), (0, 1), (1, 1)]);
        log.mq.close().await.unwrap();
    }

    async fn skipped_failure_is_counted_and_offset_advances(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..10).await;
        let (handler, _) = failing_at(3, not_now);
        let reader = log.reader().from(StreamOffset::First).on_failure(OnFailure::skip());
        let consumer = reader.start(handler).await.unwrap();
        handled_up_to(&consumer, 9).await;
        assert_eq!((consumer.counters().handled, consumer.counters().skipped), (9, 1));
        assert_eq!((consumer.stopped_by(), consumer.state()), (None, ConsumerState::Receiving));
        consumer.close().await.unwrap();
        assert_eq!(log.everything(10).await, same(0..10), "a copy was appended");
        for suffix in [".dlq", ".parked"] {
            let queue = format!("{}{suffix}", log.stream);
            assert_eq!(log.mq.inspect_queue(&queue).await.unwrap(), None);
        }
        log.mq.close().await.unwrap();
    }

    async fn stream_retries_in_place_without_publishing(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..3).await;
        let (handler, seen) = failing_at(1, not_now);
        let in_place = OnFailure::retry_in_place(3, MOMENT).then_skip();
        let reader = log.reader().from(StreamOffset::First).on_failure(in_place);
        let consumer = reader.start(handler).await.unwrap();
        handled_up_to(&consumer, 2).await;
        assert_eq!(*seen.lock().unwrap(), [(0, 1), (1, 1), (1, 2), (1, 3), (2, 1)]);
        assert_eq!((consumer.counters().retried, consumer.counters().skipped), (2, 1));
        consumer.close().await.unwrap();

        let (handler, seen) = failing_at(1, not_now);
        let reader = log.reader().from(StreamOffset::First);
        let reader = reader.on_failure(OnFailure::retry_in_place(2, MOMENT));
        let consumer = reader.start(handler).await.unwrap();
        let stop = stopped(&consumer).await;
        assert_matches!(stop, StreamStop::Failed { offset: 1, attempts: 2, .. });
        assert_eq!(*seen.lock().unwrap(), [(0, 1), (1, 1), (1, 2)]);
        consumer.close().await.unwrap();
        assert_eq!(log.everything(3).await, same(0..3), "a copy was appended");
        log.mq.close().await.unwrap();
    }

    async fn fatal_stream_handler_error_is_not_retried(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..2).await;
        let (handler, seen) = failing_at(0, || HandlerError::from(acemq::fatal("never")));
        let reader = log.reader().from(StreamOffset::First);
        let reader = reader.on_failure(OnFailure::retry_in_place(5, MOMENT));
        let consumer = reader.start(handler).await.unwrap();
        let stop = stopped(&consumer).await;
        assert_matches!(stop, StreamStop::Failed { offset: 0, attempts: 1, .. });
        assert_eq!(*seen.lock().unwrap(), [(0, 1)]);
        log.mq.close().await.unwrap();
    }

    async fn undecodable_stream_message_stops_or_is_skipped(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..1).await;
        log.mq.publisher::<String>("", &*log.stream).send(&"no number".to_owned()).await.unwrap();
        log.write(2..3).await;
        let (record, _seen) = recorder::<u64>();
        let reader = log.reader().from(StreamOffset::First).on_failure(OnFailure::skip());
        let consumer = reader.start(record).await.unwrap();
        handled_up_to(&consumer, 2).await;
        assert_eq!((consumer.counters().handled, consumer.counters().skipped), (2, 1));
        consumer.close().await.unwrap();

        let (record, _seen) = recorder::<u64>();
        let reader = log.reader().from(StreamOffset::First);
        let reader = reader.on_failure(OnFailure::retry_in_place(3, MOMENT));
        let consumer = reader.start(record).await.unwrap();
        let stop = stopped(&consumer).await;
        let StreamStop::Failed { offset: 1, attempts: 1, reason, .. } = stop else {
            panic!("{stop:?}")
        };
        assert!(reason.contains("could not be decoded"), "{reason}");
        log.mq.close().await.unwrap();
    }

    async fn stream_handler_panic_or_timeout_is_failure(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..3).await;
        let first = Arc::new(AtomicBool::new(true));
        let handler = move |message: Message<u64>| {
            let first = first.swap(false, Ordering::SeqCst);
            assert!(!first, "on purpose");
            async move {
                if *message.payload() == 1 {
                    std::future::pending::<()>().await;
                }
                Ok(())
            }
        };
        let reader = log.reader().from(StreamOffset::First).handler_timeout(MOMENT);
        let consumer = reader.on_failure(OnFailure::skip()).start(handler).await.unwrap();
        handled_up_to(&consumer, 2).await;
        assert_eq!((consumer.counters().handled, consumer.counters().skipped), (1, 2));
        log.mq.close().await.unwrap();
    }

    async fn running_handlers_finish_when_consumer_stops(broker: Broker) {
        let log = Log::new(&broker).await;
        log.write(0..4).await;
        let gate = Arc::new(tokio::sync::Semaphore::new(0));
        let all_begun = Arc::new(tokio::sync::Barrier::new(3));
        let handler = {
            let gate = Arc::clone(&gate);
            move |message: Message<u64>| {
                let (gate, all_begun) = (Arc::clone(&gate), Arc::clone(&all_begun));
                async move {
                    all_begun.wait().await;
                    if *message.payload() == 1 {
                        return Err(not_now());
                    }
                    gate.acquire().await?.forget();
                    Ok(())
                }
            }
        };
        let reader = log.reader().from(StreamOffset::First).concurrency(3);
        let consumer = reader.start(handler).await.unwrap();
        eventually("one has failed", SOON, async || consumer.stopped_by().is_some()).await;
        gate.add_permits(10);
        stopped(&consumer).await;
        // 2 has finished too, but is redelivered to a consumer that resumes here.
        assert_eq!(consumer.last_handled_offset(), Some(0));
        assert_eq!(consumer.counters().handled, 2, "{:?}", consumer.counters());
        log.mq.close().await.unwrap();
    }
}
