//! A transactional stream reader that commits a batch of messages at a time.

use std::sync::Arc;

use acemq::{
    Client, Message,
    codec::RawBytes,
    streams::{StreamCheckpointStore as _, StreamOffset},
    topology::Stream,
};
use acemq_sql::{PostgresStreamCheckpoints, PostgresTx};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use lapin::{
    Channel,
    message::Delivery,
    options::{BasicAckOptions, BasicConsumeOptions, BasicQosOptions},
    types::{AMQPValue, FieldTable},
};
use sqlx::{AssertSqlSafe, Executor as _, PgPool, SqlStr};

use crate::{
    bench::{Bench, queue_name, send_all, table_name},
    countdown::Countdown,
    finding::Measure,
    orders::{BATCH, BATCH_WAIT, shared},
    pairs::{Pair, Side, alternate_sides, timed},
    row::Row,
};

const ABOUT: &str = "a transactional stream reader that inserts batches of 100 orders, from its \
    start to its close, against lapin and sqlx: load the checkpoint, then for each batch begin, \
    the orders, the checkpoint without a fence, commit and one ack; PostgreSQL, prefetch 200";

const READER: &str = "orders";
const OFFSET: &str = "x-stream-offset";
/// The default of such a reader.
const PREFETCH: u16 = 2 * BATCH;

pub(super) fn rows() -> Vec<Row> {
    vec![
        Row::compare("stream/batch", ABOUT, Measure::time_at_most(1.2), run)
            .rounds(15)
            .messages(3_000),
    ]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let projection = Arc::new(Projection::create(bench).await?);
    let reading = async |side: Side| {
        let (owned, mq, raw) = (Arc::clone(&projection), bench.mq.clone(), bench.raw.clone());
        let took = timed(async move {
            match side {
                Side::Acemq => owned.with_acemq(&mq).await,
                Side::Reference => owned.baseline(raw.consuming().await?).await,
            }
        })
        .await?;
        projection.check_and_clear().await?;
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    projection.remove(&bench.mq).await?;
    pairs
}

/// A stream, which every reading reads from its start, and the tables that it is projected into.
struct Projection {
    stream: String,
    messages: usize,
    pool: PgPool,
    store: PostgresStreamCheckpoints,
    checkpoints: String,
    orders: String,
}

impl Projection {
    async fn create(bench: &Bench) -> Result<Self> {
        let (stream, checkpoints, orders) = (queue_name(), table_name(), table_name());
        let pool = bench.postgres_pool().await?;
        let store = PostgresStreamCheckpoints::new(pool.clone()).table(&checkpoints)?;
        store.create_table_if_absent().await?;
        let create = format!("CREATE TABLE {orders} (id TEXT PRIMARY KEY, item TEXT NOT NULL)");
        pool.execute(AssertSqlSafe(create)).await?;
        bench.mq.declare_stream(&Stream::new(&*stream).max_length_bytes(1_000_000_000)).await?;
        send_all(bench.mq.clone(), stream.clone(), bench.messages).await?;
        Ok(Self { stream, messages: bench.messages, pool, store, checkpoints, orders })
    }

    async fn remove(&self, mq: &Client) -> Result<()> {
        mq.delete_queue(&self.stream).await?;
        let drop = format!("DROP TABLE {}, {}", self.checkpoints, self.orders);
        self.pool.execute(AssertSqlSafe(drop)).await?;
        self.pool.close().await;
        Ok(())
    }

    /// Checks that each message has an order and that the checkpoint has passed it, and deletes both.
    async fn check_and_clear(&self) -> Result<()> {
        let Self { stream, messages, pool, store, orders, .. } = self;
        let count = AssertSqlSafe(format!("SELECT count(*) FROM {orders}"));
        let rows: i64 = sqlx::query_scalar(count).fetch_one(pool).await?;
        ensure!(usize::try_from(rows) == Ok(*messages), "{rows} rows for {messages} messages");
        let next = store.load(stream, READER).await?;
        ensure!(next >= Some(*messages as u64), "checkpoint {next:?} after {messages} messages");
        store.forget(stream, READER).await?;
        pool.execute(AssertSqlSafe(format!("TRUNCATE {orders}"))).await?;
        Ok(())
    }

    fn insert(&self) -> SqlStr {
        shared(format!("INSERT INTO {} (id, item) SELECT unnest($1), 'a book'", self.orders))
    }

    async fn with_acemq(&self, mq: &Client) -> Result<()> {
        let left = Countdown::new(self.messages);
        let state = (self.insert(), Arc::clone(&left));
        let handler = async move |batch: Vec<Message<Bytes>>, tx: &mut PostgresTx| {
            insert_orders(state, batch, tx).await
        };
        let consumer = mq
            .stream_consumer::<Bytes>(&*self.stream)
            .codec(RawBytes::default())
            .from(StreamOffset::First)
            .reader(READER)
            .batch(BATCH, BATCH_WAIT)
            .start_in_transaction(self.store.clone(), handler)
            .await?;
        left.ended().await;
        // Waits for the last commit.
        Ok(consumer.close().await?)
    }

    async fn baseline(&self, channel: Channel) -> Result<()> {
        let Self { stream, pool, checkpoints, .. } = self;
        let load = shared(format!(
            "SELECT last_offset FROM {checkpoints} WHERE stream_name = $1 AND reader_name = $2"
        ));
        let save = shared(format!(
            "INSERT INTO {checkpoints} (stream_name, reader_name, last_offset, saved_at) \
             VALUES ($1, $2, $3, now()) ON CONFLICT (stream_name, reader_name) \
             DO UPDATE SET last_offset = EXCLUDED.last_offset, saved_at = EXCLUDED.saved_at"
        ));
        let last: Option<i64> =
            sqlx::query_scalar(load).bind(stream).bind(READER).fetch_optional(pool).await?;
        let mut arguments = FieldTable::default();
        arguments.insert(OFFSET.into(), AMQPValue::LongLongInt(last.map_or(0, |last| last + 1)));
        channel.basic_qos(PREFETCH, BasicQosOptions::default()).await?;
        let options = BasicConsumeOptions::default();
        let mut consumer =
            channel.basic_consume(stream.as_str().into(), "".into(), options, arguments).await?;
        let statements = [self.insert(), save];
        let mut batches = consumer.by_ref().take(self.messages).try_chunks(BATCH.into());
        while let Some(batch) = batches.next().await {
            let batch = batch.map_err(|error| error.1)?;
            self.commit(&statements, &channel, &batch).await?;
        }
        Ok(channel.close(200, "OK".into()).await?)
    }

    async fn commit(
        &self,
        [insert, save]: &[SqlStr; 2],
        channel: &Channel,
        batch: &[Delivery],
    ) -> Result<()> {
        let mut ids = Vec::with_capacity(batch.len());
        for delivery in batch {
            ids.push(delivery.properties.message_id().as_ref().context("no id")?.as_str());
        }
        let last = batch.last().context("an empty batch")?;
        let headers = last.properties.headers().as_ref().context("no headers")?;
        let offset = headers.inner().get(OFFSET).and_then(AMQPValue::as_long_long_int);
        let offset = offset.context("no offset")?;
        let mut transaction = self.pool.begin().await?;
        sqlx::query(insert.clone()).bind(ids).execute(&mut *transaction).await?;
        let save = sqlx::query(save.clone()).bind(&self.stream).bind(READER).bind(offset);
        save.execute(&mut *transaction).await?;
        transaction.commit().await?;
        // The first poll queues the frame.
        let ack = channel.basic_ack(last.delivery_tag, BasicAckOptions { multiple: true });
        ack.now_or_never().transpose()?;
        Ok(())
    }
}

async fn insert_orders(
    (insert, left): (SqlStr, Arc<Countdown>),
    batch: Vec<Message<Bytes>>,
    tx: &mut PostgresTx,
) -> sqlx::Result<()> {
    let ids: Vec<&str> = batch.iter().map(Message::id).collect();
    sqlx::query(insert).bind(ids).execute(&mut **tx).await?;
    batch.iter().for_each(|_| left.count());
    Ok(())
}
