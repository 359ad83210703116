//! The tables and handlers of the exactly-once rows.

use std::{sync::Arc, time::Duration};

use acemq::{Client, ConsumerBuilder, Message, codec::RawBytes, consume::Router};
use acemq_sql::{HandlerTransaction, PostgresIdempotency};
use anyhow::{Result, ensure};
use bytes::Bytes;
use sqlx::{AssertSqlSafe, Executor as _, PgPool, Postgres, SqlSafeStr as _, SqlStr};

use crate::{
    bench::{Bench, table_name},
    countdown::Countdown,
    rows::{PREFETCH, close},
    typed::{OrderPlaced, predeclared},
};

const BATCH: u16 = 100;
const BATCH_WAIT: Duration = Duration::from_millis(10);

type Builder = ConsumerBuilder<Bytes, RawBytes>;
type Transaction = HandlerTransaction<Postgres>;

/// A table of idempotency keys and one of orders, in PostgreSQL.
pub(crate) struct Orders {
    pub(crate) pool: PgPool,
    pub(crate) store: PostgresIdempotency,
    pub(crate) keys: String,
    orders: String,
}

impl Orders {
    pub(crate) async fn create(bench: &Bench) -> Result<Self> {
        let pool = bench.postgres_pool().await?;
        let (keys, orders) = (table_name(), table_name());
        let store = PostgresIdempotency::new(pool.clone()).table(&keys)?;
        store.create_table_if_absent().await?;
        let create = format!("CREATE TABLE {orders} (id TEXT PRIMARY KEY, item TEXT NOT NULL)");
        pool.execute(AssertSqlSafe(create)).await?;
        Ok(Self { pool, store, keys, orders })
    }

    /// Makes the server's `COMMIT` wait for `delay` per order, with its locks held.
    pub(crate) async fn delay_commits(&self, delay: Duration) -> Result<()> {
        let create = format!(
            "CREATE FUNCTION {0}_delay() RETURNS trigger LANGUAGE plpgsql \
             AS 'BEGIN PERFORM pg_sleep({1}); RETURN NULL; END'; \
             CREATE CONSTRAINT TRIGGER delay AFTER INSERT ON {0} DEFERRABLE INITIALLY DEFERRED \
             FOR EACH ROW EXECUTE FUNCTION {0}_delay()",
            self.orders,
            delay.as_secs_f64()
        );
        self.pool.execute(AssertSqlSafe(create)).await?;
        Ok(())
    }

    pub(crate) async fn remove(&self) -> Result<()> {
        let Self { keys, orders, .. } = self;
        let drop = format!("DROP TABLE {keys}, {orders}; DROP FUNCTION IF EXISTS {orders}_delay");
        self.pool.execute(AssertSqlSafe(drop)).await?;
        self.pool.close().await;
        Ok(())
    }

    /// Checks that each message has a key and an order, and deletes them.
    pub(crate) async fn check_and_clear(&self, messages: usize) -> Result<()> {
        self.clear(&self.keys, "state = 'CONFIRMED'", messages).await?;
        self.clear(&self.orders, "true", messages).await
    }

    async fn clear(&self, table: &str, condition: &str, messages: usize) -> Result<()> {
        let count = AssertSqlSafe(format!("SELECT count(*) FROM {table} WHERE {condition}"));
        let rows: i64 = sqlx::query_scalar(count).fetch_one(&self.pool).await?;
        ensure!(usize::try_from(rows) == Ok(messages), "{rows} rows for {messages} messages");
        self.pool.execute(AssertSqlSafe(format!("TRUNCATE {table}"))).await?;
        Ok(())
    }

    pub(crate) fn insert_one(&self) -> SqlStr {
        shared(format!("INSERT INTO {} (id, item) VALUES ($1, 'a book')", self.orders))
    }

    pub(crate) fn insert_many(&self) -> SqlStr {
        shared(format!("INSERT INTO {} (id, item) SELECT unnest($1), 'a book'", self.orders))
    }

    /// Subscribes to `messages` events, with one transaction each.
    pub(crate) async fn subscribe(
        &self,
        mq: &Client,
        queue: &str,
        handlers: usize,
        messages: usize,
    ) -> Result<()> {
        let left = Countdown::new(messages);
        let router = Router::with_state((self.insert_one(), Arc::clone(&left))).on_event(place);
        let subscribe =
            mq.subscribe(queue, router).concurrency(handlers).consumer(predeclared(PREFETCH));
        let consumer = subscribe.in_transaction(self.store.clone()).await?;
        left.ended().await;
        close(&consumer, messages).await
    }

    /// Consumes `messages` messages of bytes, with one transaction each.
    pub(crate) async fn one_by_one(&self, builder: Builder, messages: usize) -> Result<()> {
        let left = Countdown::new(messages);
        let builder = builder.with_state((self.insert_one(), Arc::clone(&left)));
        let consumer = builder.start_in_transaction(self.store.clone(), insert_one).await?;
        left.ended().await;
        close(&consumer, messages).await
    }

    /// Consumes `messages` messages, with one transaction per batch.
    pub(crate) async fn in_batches(&self, builder: Builder, messages: usize) -> Result<()> {
        let left = Countdown::new(messages);
        let state = (self.insert_many(), Arc::clone(&left));
        let builder = builder.batch(BATCH, BATCH_WAIT).with_state(state);
        let consumer = builder.start_in_transaction(self.store.clone(), insert_many).await?;
        left.ended().await;
        close(&consumer, messages).await
    }
}

async fn place(
    (insert, left): (SqlStr, Arc<Countdown>),
    order: Message<OrderPlaced>,
    tx: &mut Transaction,
) -> Result<()> {
    sqlx::query(insert).bind(order.id()).execute(&mut **tx).await?;
    left.count();
    Ok(())
}

async fn insert_one(
    (insert, left): (SqlStr, Arc<Countdown>),
    message: Message<Bytes>,
    transaction: &mut Transaction,
) -> sqlx::Result<()> {
    sqlx::query(insert).bind(message.id()).execute(&mut **transaction).await?;
    left.count();
    Ok(())
}

async fn insert_many(
    (insert, left): (SqlStr, Arc<Countdown>),
    messages: Vec<Message<Bytes>>,
    transaction: &mut Transaction,
) -> sqlx::Result<()> {
    let ids: Vec<&str> = messages.iter().map(Message::id).collect();
    sqlx::query(insert).bind(ids).execute(&mut **transaction).await?;
    messages.iter().for_each(|_| left.count());
    Ok(())
}

/// A statement that is not copied for each message.
pub(crate) fn shared(sql: String) -> SqlStr {
    AssertSqlSafe(Arc::<str>::from(sql)).into_sql_str()
}
