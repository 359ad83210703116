//! The projection that the tests run.

use std::time::Duration;

use acemq::{
    Client, HandlerError, Message,
    streams::{StreamCheckpointStore as _, StreamConsumer, StreamConsumerBuilder, StreamOffset},
    topology::Stream,
};
use acemq_sql::HandlerTransaction;
use sqlx::AssertSqlSafe;
use testkit::{eventually, unique};

use super::{Checkpoints, Database, Db};

pub(super) const SOON: Duration = Duration::from_secs(60);
pub(super) const MOMENT: Duration = Duration::from_millis(20);
pub(super) const READER: &str = "turnover";

pub(super) type Transaction = HandlerTransaction<Db>;
pub(super) type Handled = Result<(), HandlerError>;

/// A database with a table that handlers write to, and a stream of numbers.
pub(super) struct Ledger {
    pub(super) database: Database,
    pub(super) store: Checkpoints,
    pub(super) mq: Client,
    pub(super) url: String,
    pub(super) stream: String,
}

impl Ledger {
    pub(super) async fn open() -> Self {
        Self::open_at(testkit::amqp_url()).await
    }

    pub(super) async fn open_at(url: String) -> Self {
        let database = Database::create().await;
        database.execute("CREATE TABLE effects (number BIGINT NOT NULL)").await;
        let store = database.checkpoints().await;
        let (mq, stream) = (acemq::connect(&*url).await.unwrap(), unique("ledger"));
        let declared = Stream::new(&*stream).max_length_bytes(100_000_000);
        mq.declare_stream(&declared).await.unwrap();
        Self { database, store, mq, url, stream }
    }

    pub(super) async fn write(&self, numbers: std::ops::Range<u64>) {
        let numbers: Vec<u64> = numbers.collect();
        self.mq.publisher::<u64>("", &*self.stream).send_all(&numbers).await.unwrap();
    }

    pub(super) fn reader_at(&self, mq: &Client) -> StreamConsumerBuilder<u64> {
        mq.stream_consumer::<u64>(&*self.stream).from(StreamOffset::First).reader(READER)
    }

    pub(super) fn reader(&self) -> StreamConsumerBuilder<u64> {
        self.reader_at(&self.mq)
    }

    /// The total and distinct number of effects.
    pub(super) async fn effects(&self) -> (u64, u64) {
        let all = self.database.count("effects").await;
        let different = self.database.text("count(DISTINCT number)", "FROM effects").await;
        (all, different.unwrap().parse().unwrap())
    }

    pub(super) async fn place(&self) -> Option<u64> {
        self.store.load(&self.stream, READER).await.unwrap()
    }

    /// Stops the readers first. RabbitMQ drops a connection that subscribes during the deletion.
    pub(super) async fn end(self) {
        self.mq.close().await.unwrap();
        let operator = acemq::connect(self.url).await.unwrap();
        operator.delete_queue(&self.stream).await.unwrap();
        operator.close().await.unwrap();
    }
}

pub(super) async fn take_effect(transaction: &mut Transaction, number: u64) -> sqlx::Result<()> {
    let insert = AssertSqlSafe(format!("INSERT INTO effects (number) VALUES ({number})"));
    sqlx::query(insert).execute(&mut **transaction).await.map(drop)
}

pub(super) async fn project(message: Message<u64>, transaction: &mut Transaction) -> Handled {
    take_effect(transaction, *message.payload()).await?;
    Ok(())
}

pub(super) async fn handled_up_to(consumer: &StreamConsumer, offset: u64) {
    eventually(&format!("everything up to {offset} is handled"), SOON, async || {
        consumer.last_handled_offset() == Some(offset)
    })
    .await;
}
