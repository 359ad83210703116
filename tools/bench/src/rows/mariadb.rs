//! Exactly once on MariaDB.

use std::sync::Arc;

use acemq::{Client, Message, consume::Router};
use acemq_sql::{MySqlIdempotency, MySqlTx};
use anyhow::{Context as _, Result, ensure};
use sqlx::{AssertSqlSafe, Executor as _, MySqlPool, SqlStr};

use super::consume::{PREFETCH, close};
use crate::{
    bench::{Bench, QueueKind::Classic, table_name},
    countdown::Countdown,
    finding::Measure,
    orders::shared,
    pairs::{Pair, Side, alternate_sides},
    raw::{self, Raw},
    row::Row,
    typed::{OrderPlaced, predeclared, time_backlog},
};

const ABOUT: &str = "`subscribe` with `in_transaction` and eight handlers that insert an order, against \
    lapin and sqlx: begin, the key, the order, commit, then the ack. The reference does not bound its \
    locks or check that its transaction is alive; MariaDB, a classic queue, prefetch 200";
const HANDLERS: usize = 8;

/// The state shared by both sides.
#[derive(Clone)]
struct Shop {
    pool: MySqlPool,
    inbox: MySqlIdempotency,
    claim: SqlStr,
    order: SqlStr,
}

pub(super) fn rows() -> Vec<Row> {
    let row = Row::compare("exactly-once/mariadb", ABOUT, Measure::time_at_most(1.3), run);
    vec![row.rounds(15).messages(1_000)]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let pool = bench.mariadb_pool().await?;
    let [keys, orders] = [table_name(), table_name()];
    let inbox = MySqlIdempotency::new(pool.clone()).table(&keys)?;
    inbox.create_table_if_absent().await?;
    let create = format!("CREATE TABLE {orders} (id VARCHAR(64) PRIMARY KEY, item TEXT NOT NULL)");
    pool.execute(AssertSqlSafe(create)).await?;
    let shop = Shop {
        pool: pool.clone(),
        inbox,
        claim: shared(format!(
            "INSERT IGNORE INTO {keys} (message_id, state, recorded_at, expires_at) \
             VALUES (?, 'CONFIRMED', UTC_TIMESTAMP(6), UTC_TIMESTAMP(6) + INTERVAL 7 DAY)"
        )),
        order: shared(format!("INSERT INTO {orders} (id, item) VALUES (?, 'a book')")),
    };

    let messages = bench.messages;
    let reading = async |side| {
        let (shop, raw) = (shop.clone(), bench.raw.clone());
        let work = |mq, queue: String| async move {
            match side {
                Side::Acemq => shop.subscribe(&mq, &queue, messages).await,
                Side::Reference => shop.by_hand(&raw, &queue, messages).await,
            }
        };
        let took = time_backlog(bench, Classic, work).await?;
        for table in [&keys, &orders] {
            let count = AssertSqlSafe(format!("SELECT count(*) FROM {table}"));
            let rows: i64 = sqlx::query_scalar(count).fetch_one(&pool).await?;
            ensure!(usize::try_from(rows) == Ok(messages), "{rows} rows for {messages} messages");
            pool.execute(AssertSqlSafe(format!("TRUNCATE {table}"))).await?;
        }
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    pool.execute(AssertSqlSafe(format!("DROP TABLE {keys}, {orders}"))).await?;
    pool.close().await;
    pairs
}

async fn place(
    (insert, left): (SqlStr, Arc<Countdown>),
    order: Message<OrderPlaced>,
    tx: &mut MySqlTx,
) -> Result<()> {
    sqlx::query(insert).bind(order.id()).execute(&mut **tx).await?;
    left.count();
    Ok(())
}

impl Shop {
    async fn subscribe(self, mq: &Client, queue: &str, messages: usize) -> Result<()> {
        let left = Countdown::new(messages);
        let router = Router::with_state((self.order, Arc::clone(&left))).on_event(place);
        let subscribe =
            mq.subscribe(queue, router).concurrency(HANDLERS).consumer(predeclared(PREFETCH));
        let consumer = subscribe.in_transaction(self.inbox).await?;
        left.ended().await;
        close(&consumer, messages).await
    }

    async fn by_hand(&self, raw: &Raw, queue: &str, messages: usize) -> Result<()> {
        let channel = raw.consuming().await?;
        raw::handle(channel, queue, messages, PREFETCH, HANDLERS, |delivery| async move {
            serde_json::from_slice::<OrderPlaced>(&delivery.data)?;
            let id = delivery.properties.message_id().as_ref().context("no id")?.as_str();
            let mut transaction = self.pool.begin().await?;
            let claim = sqlx::query(self.claim.clone()).bind(format!("{queue}/{id}"));
            let claimed = claim.execute(&mut *transaction).await?;
            ensure!(claimed.rows_affected() == 1, "{id} came twice");
            sqlx::query(self.order.clone()).bind(id).execute(&mut *transaction).await?;
            Ok(transaction.commit().await?)
        })
        .await
    }
}
