//! An exactly-once handler on another database client.

use std::sync::Arc;

use acemq::Message;
use acemq_sql::driver::Tx;
use anyhow::Result;
use bytes::Bytes;
use deadpool_postgres::{Manager, Pool, tokio_postgres::NoTls};
use sqlx::SqlStr;

use super::consume::{close, consumer};
use crate::{
    bench::{Bench, QueueKind::Classic},
    countdown::Countdown,
    finding::Measure,
    orders::Orders,
    pairs::{Pair, Side, alternate_sides},
    row::Row,
};

const ABOUT: &str = "`start_in_transaction` with a handler that inserts an order through the \
    tokio-postgres adapter, against the same handler through sqlx; pools of equal size with their \
    default settings, 8 handlers, PostgreSQL, a classic queue, prefetch 200";
const HANDLERS: usize = 8;

pub(super) fn rows() -> Vec<Row> {
    let row = |name| Row::compare(name, ABOUT, Measure::throughput_at_least(0.8), run);
    vec![
        row("exactly-once/tokio-postgres").rounds(12).messages(600),
        row("distance/exactly-once/tokio-postgres").messages(320).at_distance(),
    ]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let (tables, messages) = (Arc::new(Orders::create(bench).await?), bench.messages);
    let pool = Pool::builder(Manager::new(bench.postgres.parse()?, NoTls));
    let pool = pool.max_size(tables.pool.options().get_max_connections().try_into()?).build()?;
    // Like the sqlx pool, it starts with its connections open.
    futures_util::future::try_join_all((0..pool.status().max_size).map(|_| pool.get())).await?;
    let inbox = tables.store.clone().driver(pool);
    let reading = async |side| {
        let work = |queue: String| {
            let (tables, inbox, mq) = (Arc::clone(&tables), inbox.clone(), bench.mq.clone());
            async move {
                let builder = consumer(&mq, &queue, HANDLERS);
                if matches!(side, Side::Reference) {
                    return tables.one_by_one(builder, messages).await;
                }
                let left = Countdown::new(messages);
                let builder = builder.with_state((tables.insert_one(), Arc::clone(&left)));
                let consumer = builder.start_in_transaction(inbox, insert_one).await?;
                left.ended().await;
                close(&consumer, messages).await
            }
        };
        let took = bench.time_consuming(&bench.mq, Classic, work).await?;
        tables.check_and_clear(messages).await?;
        Ok(took)
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    tables.remove().await?;
    pairs
}

async fn insert_one(
    (insert, left): (SqlStr, Arc<Countdown>),
    message: Message<Bytes>,
    tx: Tx<Pool>,
) -> Result<Tx<Pool>> {
    tx.execute(&tx.prepare_cached(insert.as_str()).await?, &[&message.id()]).await?;
    left.count();
    Ok(tx)
}
