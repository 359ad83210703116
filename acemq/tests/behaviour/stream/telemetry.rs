//! A stream consumer reports attempts and store outages as a queue consumer does.

use std::{
    num::NonZeroU64,
    ops::RangeInclusive,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acemq::{
    Error, ErrorKind, HandlerError, Message, Result,
    consume::{
        CommitError, ConsumeContext, ConsumeInterceptor, ConsumerState, OnFailure, Settlement,
        TransactionClaim, Transactional,
    },
    streams::{CheckpointLoss, StreamCheckpointStore, StreamOffset, TransactionalCheckpointStore},
};
use testkit::eventually;

use super::{Log, handled_up_to};
use crate::{
    consumer::fixture::SOON,
    support::{Broker, metrics::Metrics},
};

struct Calls(Arc<Mutex<Vec<String>>>);

impl ConsumeInterceptor for Calls {
    fn before_handle(&self, message: &mut ConsumeContext) -> Result<(), HandlerError> {
        self.0.lock().unwrap().push(format!("before {}", message.envelope.attempt()));
        Ok(())
    }

    fn after_handle(&self, message: &ConsumeContext, settlement: Settlement) {
        self.0.lock().unwrap().push(format!("{settlement:?} {}", message.envelope.attempt()));
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn interceptors_and_metrics_see_every_attempt() {
    let broker = Broker::rabbitmq(testkit::amqp4_url());
    let test = async |broker: Broker| {
        let metrics = Metrics::of_this_thread();
        let (log, calls) = (Log::new(&broker).await, Arc::default());
        let mq = acemq::connect(&*broker.url).intercept_consume(Calls(Arc::clone(&calls)));
        let mq = mq.await.unwrap();
        log.write(0..1).await;
        let third_time = async |message: Message<u64>| match message.attempt() {
            3 => Ok(()),
            _ => Err(HandlerError::from("not yet")),
        };
        let reader = mq.stream_consumer(&*log.stream).from(StreamOffset::First);
        let reader = reader.on_failure(OnFailure::retry_in_place(3, Duration::from_millis(1)));
        let consumer = reader.start(third_time).await.unwrap();
        handled_up_to(&consumer, 0).await;
        mq.close().await.unwrap();

        assert_eq!(
            *calls.lock().unwrap(),
            ["before 1", "Retried 1", "before 2", "Retried 2", "before 3", "Acknowledged 3"]
        );
        assert_eq!(metrics.value("acemq.messages.retried.total"), 2.0);
    };
    broker.run(test).await;
}

/// A database without content, which can be unavailable.
struct Database(Arc<AtomicBool>);

impl StreamCheckpointStore for Database {
    async fn load(&self, _: &str, _: &str) -> Result<Option<u64>> {
        Ok(None)
    }

    async fn load_or_insert(&self, _: &str, _: &str, next: u64) -> Result<u64> {
        Ok(next)
    }

    async fn save(&self, _: &str, _: &str, _: u64) -> Result<()> {
        Ok(())
    }

    async fn forget(&self, _: &str, _: &str) -> Result<bool> {
        Ok(false)
    }
}

impl Transactional for Database {
    type Transaction = ();

    async fn roll_back(&self, (): ()) -> bool {
        false
    }

    fn is_conflict(&self, _: &(dyn std::error::Error + 'static)) -> bool {
        false
    }

    fn is_contention(&self, _: &(dyn std::error::Error + 'static)) -> bool {
        false
    }
}

impl TransactionalCheckpointStore for Database {
    async fn begin(
        &self,
        _: &str,
        _: &str,
        _: Option<NonZeroU64>,
        _: RangeInclusive<u64>,
        _: Duration,
    ) -> Result<Result<TransactionClaim<()>, CheckpointLoss>> {
        match self.0.load(Ordering::SeqCst) {
            true => Ok(Ok(TransactionClaim::Owned(()))),
            false => Err(Error::new(ErrorKind::Store, "connection refused")),
        }
    }

    async fn save_fenced(
        &self,
        stream: &str,
        reader: &str,
        _: NonZeroU64,
        next: u64,
    ) -> Result<Result<(), CheckpointLoss>> {
        self.save(stream, reader, next).await.map(Ok)
    }

    fn set_handler_timeout(&mut self, _: Duration) {}

    async fn commit(&self, (): ()) -> Result<(), CommitError> {
        Ok(())
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn database_outage_raises_store_gauge() {
    const GAUGE: &str = "acemq.consume.waiting.for.store";
    let broker = Broker::rabbitmq(testkit::amqp4_url());
    let test = async |broker: Broker| {
        let metrics = Metrics::of_this_thread();
        let (log, is_up) = (Log::new(&broker).await, Arc::new(AtomicBool::new(false)));
        log.write(0..1).await;
        let reader = log.reader().from(StreamOffset::First).reader("billing");
        let handler = async |_: Message<u64>, (): &mut ()| anyhow::Ok(());
        let consumer =
            reader.start_in_transaction(Database(Arc::clone(&is_up)), handler).await.unwrap();
        let is_waiting = async || matches!(consumer.state(), ConsumerState::Waiting { .. });
        eventually("it waits for the database", SOON, is_waiting).await;
        assert_eq!(metrics.value(GAUGE), 1.0);

        is_up.store(true, Ordering::SeqCst);
        handled_up_to(&consumer, 0).await;
        assert_eq!(metrics.value(GAUGE), 0.0);
        log.mq.close().await.unwrap();
    };
    broker.run(test).await;
}
